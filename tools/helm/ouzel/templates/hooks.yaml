{{- /* Argo CD renders each version as an installation, and would run pre-upgrade before a cluster exists. */}}
{{- $upgrade := .Release.IsUpgrade | ternary "pre-upgrade," "" }}
{{- $shrink := dict "name" "shrink" "events" (print $upgrade "pre-rollback") "retries" 1 }}
{{- $_ := set $shrink "command" (list "cluster" "shrink" (print "--from-id=" (int .Values.replicas))) }}
{{- $whole := dict "name" "whole" "events" (print $upgrade "test") "retries" 0 }}
{{- $_ := set $whole "command" (list "cluster" "status" (print "--wait=" (int .Values.updates.beginWaitSeconds))) }}
{{- /* The removal comes first, because the last node may be a dead one. */}}
{{- range $weight, $hook := list $shrink $whole }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ouzel.metadata" (list $ (print "-" $hook.name)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook.events }}
    helm.sh/hook-weight: {{ quote $weight }}
    # A Job that has failed stays, with its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: {{ $hook.retries }}
  template:
    metadata:
      labels:
        {{- $labels := set (include "ouzel.releaseSelector" $ | fromYaml) "app.kubernetes.io/component" "hook" }}
        {{- merge $labels $.Values.podLabels | toYaml | nindent 8 }}
    spec:
      {{- include "ouzel.pod" (list $ "") | nindent 6 }}
      restartPolicy: Never
      containers:
        - {{- include "ouzel.container" $ | nindent 10 }}
          # Node 0 stays at every size.
          args: {{ append $hook.command (print "--admin=" (include "ouzel.host" (list $ 0)) ":9191") | toJson }}
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: 128Mi }
      {{- if $.Values.security.enabled }}
          env:
            {{- include "ouzel.tokenVariable" $ | nindent 12 }}
          volumeMounts:
            {{- include "ouzel.tokenMount" $ | nindent 12 }}
      volumes:
        {{- include "ouzel.tokenVolume" $ | nindent 8 }}
      {{- end }}
{{- end }}
