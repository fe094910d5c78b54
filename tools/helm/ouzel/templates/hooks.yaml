{{- /* Argo CD renders each version as an installation, and would run pre-upgrade before a cluster exists. */}}
{{- $upgrade := .Release.IsUpgrade | ternary "pre-upgrade," "" }}
{{- $shrink := dict "name" "shrink" "events" (print $upgrade "pre-rollback") }}
{{- /* The Service could choose a node that leaves. */}}
{{- $command := list "sh" "-c" (.Files.Get "files/shrink.sh") "shrink" (int .Values.replicas | toString) }}
{{- range until (int .Values.replicas) }}
{{- $command = append $command (print (include "ouzel.host" (list $ .)) ":9191") }}
{{- end }}
{{- $_ := set $shrink "command" $command }}
{{- $whole := dict "name" "whole" "events" (print $upgrade "test") }}
{{- $service := print "--admin=" (include "ouzel.name" .) "." .Release.Namespace ".svc:9191" }}
{{- $_ := set $whole "command" (list "ouzel" "cluster" "status" $service (print "--wait=" (int .Values.updates.beginWaitSeconds))) }}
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
  # A second pod would begin a cancelled removal again.
  backoffLimit: 0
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
          # The minimal image has no shell.
          image: {{ include "ouzel.image" $ | trimSuffix "-minimal" | quote }}
          command: {{ toJson $hook.command }}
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
