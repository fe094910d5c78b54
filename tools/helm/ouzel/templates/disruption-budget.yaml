{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  # Without a majority, no pod may be ready. Hosts can be drained then too.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "ouzel.nodeSelector" . | nindent 6 }}
{{- end }}
