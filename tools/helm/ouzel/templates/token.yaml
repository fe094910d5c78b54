{{- if and .Values.security.enabled (not .Values.security.existingSecret) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace (include "ouzel.tokenSecret" .)) }}
# Helm does not manage a hook. So an upgrade, a rollback and an uninstallation leave the token alone, also after a
# rotation.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list . "-token") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    # The default policy would delete a Secret of this name first.
    helm.sh/hook-delete-policy: hook-failed
data:
  {{- $random := randBytes 32 | replace "+" "-" | replace "/" "_" | trimSuffix "=" }}
  token: {{ print "ouzel-token-1-" $random "\n" | b64enc }}
{{- end }}
{{- end }}
