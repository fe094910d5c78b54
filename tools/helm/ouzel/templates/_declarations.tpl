{{/* The declared users as a YAML dict, including the one for the ServiceMonitor. */}}
{{- define "ouzel.users" -}}
{{- $users := deepCopy .Values.users -}}
{{- if and .Values.security.enabled .Values.serviceMonitor.enabled (not .Values.serviceMonitor.secret) -}}
  {{- $describeAll := dict "operation" "describe" "cluster" true "topic" "*" "group" "*" -}}
  {{- $_ := merge $users (dict "prometheus" (dict "acls" (list $describeAll))) -}}
{{- end -}}
{{- toYaml $users -}}
{{- end }}

{{/* The JSON that `ouzel kubernetes check` and `ouzel kubernetes provision` read. Jobs carry it as an annotation. */}}
{{- define "ouzel.declarations" -}}
{{- $release := dict
  "name" (include "ouzel.name" .)
  "service" (include "ouzel.service" .)
  "replicas" (int .Values.replicas)
  "hasOwnCertificate" (hasKey .Values.settings "tls.cert.file")
-}}
{{- $users := include "ouzel.users" . | fromYaml -}}
{{- $values := pick .Values "settings" "topics" -}}
{{- merge (dict "release" $release "users" $users "passwordDir" "/etc/ouzel-declarations/passwords") $values | toJson -}}
{{- end }}

{{- define "ouzel.declarationsMount" -}}
- { name: declarations, mountPath: /etc/ouzel-declarations, readOnly: true }
{{- end }}

{{- define "ouzel.declarationsVolume" -}}
- name: declarations
  projected:
    defaultMode: 288 # 0440
    sources:
      - downwardAPI:
          items: [{ path: values.json, fieldRef: { fieldPath: "metadata.annotations['ouzel/declarations']" } }]
      {{- range $key, $user := .Values.users }}
      {{- with $user.passwordSecret }}
      # It is optional, so that the Job can start and explain what is missing.
      - secret: { name: {{ quote . }}, optional: true, items: [{ key: password, path: passwords/{{ $key }} }] }
      {{- end }}
      {{- end }}
{{- end }}
