{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ouzel.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Nodes and hooks reach all ports.
    - from:
        - podSelector:
            matchLabels:
              {{- include "ouzel.releaseSelector" . | nindent 14 }}
    {{- /* A rule with an empty list would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports:
        - { port: 9092 }
        {{- if $.Values.http.enabled }}
        - { port: 8081 }
        {{- end }}
        # Each shard has a port above the native one.
        - { port: 9192, endPort: {{ add 9192 $.Values.shards }} }
    {{- end }}
    {{- with .Values.networkPolicy.admins }}
    - from: {{ toJson . }}
      ports:
        - { port: 9191 }
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - { port: 9094 }
    {{- end }}
{{- end }}
