{{/* The variables that are the same for all nodes. The hook that checks the settings gets them too. */}}
{{- define "ouzel.variables" -}}
{{- if .Values.security.enabled }}
{{- include "ouzel.tokenVariable" . | nindent 0 }}
{{- end }}
{{- /* As variables, these also reach `ouzel backup` and `ouzel doctor` in the pod. */}}
{{- range $key, $value := pick .Values.bucket "url" "endpoint" "region" }}
{{- if $value }}
- { name: OUZEL_REMOTE_STORAGE_{{ upper $key }}, value: {{ quote $value }} }
{{- end }}
{{- end }}
{{- if .Values.bucket.existingSecret }}
- { name: OUZEL_REMOTE_STORAGE_CREDENTIALS_FILE, value: /etc/ouzel-bucket/credentials }
{{- end }}
{{- with .Values.extraEnv }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{/* The same for the flags. */}}
{{- define "ouzel.flags" -}}
{{- $name := include "ouzel.name" . -}}
{{- $service := print $name "." .Release.Namespace -}}
# The first three nodes found the cluster. Further ones join through them.
{{- $founders := list }}
{{- range min 3 .Values.replicas | int | until }}
{{- $founders = append $founders (include "ouzel.peerHost" (list $ .)) }}
{{- end }}
- --join={{ join "," $founders }}
- --data-dir=/var/lib/ouzel
- --shards={{ int .Values.shards }}
- --admin=[::]:9191
- --native=[::]:9192
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
{{- if .Values.security.enabled }}
- --set=tls.names={{ concat $names .Values.security.tlsNames | join "," }}
{{- else }}
- --insecure
- --set=admin.hosts={{ get .Values.settings "admin.hosts" | append $names | compact | join "," }}
{{- end }}
{{- range $key, $value := .Values.security.enabled | ternary .Values.settings (omit .Values.settings "admin.hosts") }}
{{- /* Without toJson, a large number would have an exponent. */}}
- {{ print "--set=" $key "=" (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
{{- end }}
{{- end }}
