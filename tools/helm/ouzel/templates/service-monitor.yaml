{{- if .Values.serviceMonitor.enabled }}
{{- $metadata := include "ouzel.metadata" (list . "") | fromYaml }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- merge $metadata (dict "labels" .Values.serviceMonitor.labels) | toYaml | nindent 2 }}
spec:
  # This Service also has the pods that are not ready.
  selector:
    matchLabels:
      {{- include "ouzel.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if .Values.security.enabled }}
      {{- $secret := .Values.serviceMonitor.secret | default (print (include "ouzel.name" .) "-user-prometheus") | quote }}
      scheme: https
      basicAuth:
        username: { name: {{ $secret }}, key: username }
        password: { name: {{ $secret }}, key: password }
      tlsConfig:
        serverName: {{ include "ouzel.name" . }}.{{ .Release.Namespace }}.svc
        ca:
          secret: { name: {{ $secret }}, key: ca.crt }
      {{- end }}
{{- end }}
