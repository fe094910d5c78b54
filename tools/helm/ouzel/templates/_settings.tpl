{{/*
The settings that all nodes share. They are variables and not flags, so that `ouzel config`, `ouzel doctor` and the other
commands see them inside a pod. They aren't in a ConfigMap, because a mistake must only reach the pods that are updated.
*/}}
{{- define "ouzel.variables" -}}
{{- $name := include "ouzel.name" . -}}
{{- $service := print $name "." .Release.Namespace -}}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) -}}
{{- $settings := deepCopy .Values.settings -}}

{{- /* The first three nodes bootstrap the cluster, and later ones join through them. */ -}}
{{- $founders := list -}}
{{- range min 3 .Values.replicas | int | until -}}
  {{- $founders = append $founders (include "ouzel.peerHost" (list $ .)) -}}
{{- end -}}
{{- $_ := merge $settings (dict "join" (join "," $founders) "shards" (int .Values.shards) "data_dir" "/var/lib/ouzel") -}}

{{- if .Values.security.enabled -}}
  {{- $_ = set $settings "token.file" "/etc/ouzel-token/token" -}}
  {{- $_ = set $settings "tls.names" (concat $names .Values.security.tlsNames | join ",") -}}
{{- else -}}
  {{- $_ = set $settings "security.mode" "insecure" -}}
  {{- $_ = set $settings "admin.hosts" (get $settings "admin.hosts" | append $names | compact | join ",") -}}
{{- end -}}

{{- if .Values.http.enabled -}}
  {{- $_ = set $settings "http" "8081" -}}
{{- end -}}

{{- range $key, $value := pick .Values.bucket "url" "endpoint" "region" -}}
  {{- if $value }}{{ $_ = set $settings (print "remote.storage." $key) $value }}{{ end -}}
{{- end -}}
{{- if .Values.bucket.existingSecret -}}
  {{- $_ = set $settings "remote.storage.credentials.file" "/etc/ouzel-bucket/credentials" -}}
{{- end -}}

{{- $variables := list -}}
{{- range $key, $value := $settings -}}
  {{- /* Without toJson, a large number would get an exponent. Kubernetes would expand $(NAME). */ -}}
  {{- $text := kindIs "string" $value | ternary $value (toJson $value) | replace "$" "$$" -}}
  {{- $variables = append $variables (dict "name" (print "OUZEL_" (upper $key | replace "." "_")) "value" $text) -}}
{{- end -}}
{{- concat $variables .Values.extraEnv | toYaml -}}
{{- end }}

{{/* All the settings of a node. */}}
{{- define "ouzel.nodeVariables" -}}
- name: INDEX
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
- { name: OUZEL_NODE_ID, value: $(INDEX) }
{{- if and .Values.rackLabel (not (hasKey .Values.settings "rack")) }}
- name: OUZEL_RACK
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['{{ .Values.rackLabel }}']" }
{{- end }}
{{- if .Values.external.enabled }}
- { name: OUZEL_CONFIG, value: /etc/ouzel-addresses/$(INDEX).toml }
{{- else }}
- name: OUZEL_ADVERTISE
  value: {{ include "ouzel.host" (list . "$(INDEX)") }},peer={{ include "ouzel.peerHost" (list . "$(INDEX)") }}
{{- end }}
{{ include "ouzel.variables" . }}
{{- end }}

{{/* The volumes that those settings refer to, as a YAML dict with `volumes` and `volumeMounts`. */}}
{{- define "ouzel.settingVolumes" -}}
volumes:
  {{- include "ouzel.tokenVolume" . | nindent 2 }}
  {{- with .Values.bucket.existingSecret }}
  - name: bucket
    secret:
      secretName: {{ quote . }}
      items: [{ key: credentials, path: credentials, mode: 288 }] # 0440
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
  - { name: tmp, emptyDir: {} }
volumeMounts:
  {{- include "ouzel.tokenMount" . | nindent 2 }}
  {{- if .Values.bucket.existingSecret }}
  - { name: bucket, mountPath: /etc/ouzel-bucket, readOnly: true }
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
  - { name: tmp, mountPath: /tmp }
{{- end }}

{{/* The command that restores the bucket, as a YAML list. */}}
{{- define "ouzel.restoreCommand" -}}
{{- with .Values.restore -}}
- ouzel
- kubernetes
- restore
{{- with .backup }}
- {{ print "--backup=" (kindIs "string" . | ternary . (toJson .)) | quote }}
{{- end }}
{{- with .cluster }}
- {{ print "--cluster=" . | quote }}
{{- end }}
{{- if .withoutUsers }}
- --without-users
{{- end }}
{{- if .acceptLoss }}
- --accept-loss
{{- end }}
{{- end }}
{{- end }}
