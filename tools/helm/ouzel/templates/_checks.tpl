{{/* Refuses values that pass the schema, and cannot work. */}}
{{- define "ouzel.check" -}}
{{- $replicas := int .Values.replicas -}}
{{- if eq $replicas 2 -}}
  {{- fail "replicas: two nodes replicate no records; choose 1, or 3 and more" -}}
{{- end -}}
{{- if or (gt (len (include "ouzel.name" .)) 49) (not (regexMatch "^[a-z][-a-z0-9]*$" .Release.Name)) -}}
  {{- fail "the name of the release does not fit a Service: use up to 43 letters, digits and hyphens, and a letter first" -}}
{{- end -}}
{{- range list "data_dir" "node.id" "join" "advertise" "kafka" "native" "admin" "http" "peer" "shards" "token.file" "tls.names" -}}
  {{- if hasKey $.Values.settings . -}}
    {{- fail (printf "settings: the chart sets `%s` itself; see `shards`, `security`, `http` and `external` in values.yaml" .) -}}
  {{- end -}}
{{- end -}}
{{- if and (not .Values.bucket.url) (values .Values.bucket | compact) -}}
  {{- fail "bucket: the nodes would make no backups; set bucket.url, such as s3://BUCKET/PREFIX" -}}
{{- end -}}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ouzel.name" .) | dig "spec" "volumeClaimTemplates" list -}}
  {{- if ne (get .spec "storageClassName") $.Values.storage.className -}}
    {{- fail "storage.className: a volume cannot change its class; if this cluster has never worked, uninstall it, delete its PersistentVolumeClaims and install it again" -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.restore.enabled (not .Values.bucket.url) -}}
  {{- fail "restore: set bucket.url to the bucket that has the backups" -}}
{{- end -}}
{{- if and .Values.users (not .Values.security.enabled) -}}
  {{- fail "users: nobody has to log in while security is off; set security.enabled=true" -}}
{{- end -}}
{{- if and (or .Values.users .Values.topics) (not .Values.provisioning.enabled) -}}
  {{- fail "provisioning: the declared users and topics would not be created; set provisioning.enabled=true" -}}
{{- end -}}
{{- with .Values.external -}}
  {{- if not .enabled -}}
  {{- else if not $.Values.security.enabled -}}
    {{- fail "external: everybody outside could do everything; set security.enabled=true" -}}
  {{- else if eq (get $.Values.settings "security.mode" | toString) "permissive" -}}
    {{- fail "external: a permissive node lets everybody in; run `ouzel security enforce`, and remove security.mode" -}}
  {{- else if eq (empty .host) (empty .hosts) -}}
    {{- fail "external: set either external.host, such as kafka-{index}.example.com, or external.hosts" -}}
  {{- else if and .hosts (lt (len .hosts) $replicas) -}}
    {{- fail (printf "external.hosts: %d pods need %d hosts, and the list has %d" $replicas $replicas (len .hosts)) -}}
  {{- else -}}
    {{- $addresses := list -}}
    {{- range until $replicas }}{{ $addresses = append $addresses (include "ouzel.externalAddress" (list $ .)) }}{{ end -}}
    {{- if lt (len (uniq $addresses)) $replicas -}}
      {{- fail "external: each pod needs an address of its own; put {index} into external.host, or list different hosts" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if .Values.serviceMonitor.enabled -}}
  {{- $cannotPublish := or (not .Values.provisioning.enabled) (hasKey .Values.settings "tls.cert.file") -}}
  {{- if and .Values.security.enabled $cannotPublish (not .Values.serviceMonitor.secret) -}}
    {{- fail "serviceMonitor.secret: Prometheus needs credentials and your CA; see \"Metrics\" in docs/guides/kubernetes.md" -}}
  {{- else if and .Values.networkPolicy.enabled (not .Values.networkPolicy.admins) -}}
    {{- fail "networkPolicy.admins: the policy would block Prometheus; name its namespace or its pods there" -}}
  {{- end -}}
{{- end -}}
{{- end }}
