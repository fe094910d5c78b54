{{- if and .Values.security.enabled (not .Values.security.existingSecret) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace (include "ouzel.tokenSecret" .)) }}
{{- if and .Values.restore.enabled (not .Values.restore.withoutUsers) }}
{{- fail "restore: put the backup's token in a Secret and name it in security.existingSecret, or set restore.withoutUsers=true" }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list . "-token") | nindent 2 }}
  annotations:
    {{- include "ouzel.createOnce" . | nindent 4 }}
data:
  {{- $random := randBytes 32 | replace "+" "-" | replace "/" "_" | trimSuffix "=" }}
  token: {{ print "ouzel-token-1-" $random "\n" | b64enc }}
{{- end }}
{{- end }}
