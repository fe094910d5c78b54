{{- /* Argo CD renders each version as an installation, and would run pre-upgrade before a cluster exists. */}}
{{- $set := .Release.IsUpgrade | ternary (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ouzel.name" .)) dict }}
{{- $flags := include "ouzel.flags" . | fromYamlArray }}
{{- $check := dict "name" "check" "events" "pre-install,pre-upgrade" }}
{{- $_ := set $check "command" (concat (list "ouzel" "config" "--node-id=0" (print "--advertise=" (include "ouzel.host" (list . 0)))) $flags) }}
{{- /* A rollback runs the hooks of an old revision, which cannot know how many replicas there will be by then. */}}
{{- $isShrinking := gt (dig "spec" "replicas" 0 $set | int) (int .Values.replicas) }}
{{- $shrink := dict "name" "shrink" "events" ($isShrinking | ternary "pre-upgrade,pre-rollback" "pre-rollback") }}
{{- /* The Service could choose a node that leaves. */}}
{{- $command := list "sh" "-c" (.Files.Get "files/shrink.sh") "shrink" (int .Values.replicas | toString) }}
{{- range until (int .Values.replicas) }}
{{- $command = append $command (print (include "ouzel.host" (list $ .)) ":9191") }}
{{- end }}
{{- $_ = set $shrink "command" $command }}
{{- /* If the last rollout is stuck or no pod is ready, the cluster cannot become healthy without this upgrade. */}}
{{- $status := get $set "status" | default dict }}
{{- $isRolledOut := and (get $status "readyReplicas") (eq (get $status "currentRevision") (get $status "updateRevision")) }}
{{- $whole := dict "name" "whole" "events" (empty $isRolledOut | ternary "test" "pre-upgrade,test") }}
{{- $service := print "--admin=" (include "ouzel.name" .) "." .Release.Namespace ".svc:9191" }}
{{- $_ = set $whole "command" (list "ouzel" "cluster" "status" $service (print "--wait=" (int .Values.updates.beginWaitSeconds))) }}
{{- /* The removal comes before the health check, because the last node may be a dead one. */}}
{{- range $weight, $hook := list $check $shrink $whole }}
{{- $isCheck := eq $hook.name "check" }}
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
  {{- if $isCheck }}
  # Kubernetes would otherwise retry forever if it cannot pull the image.
  activeDeadlineSeconds: {{ max 1 $.Values.updates.beginWaitSeconds }}
  {{- end }}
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
          # The minimal image has no shell, but the check must use the same image as the nodes.
          image: {{ include "ouzel.image" $ | trimSuffix ($isCheck | ternary "" "-minimal") | quote }}
          command: {{ toJson $hook.command }}
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            # Whether memory.bytes.max is valid depends on the limit.
            limits: {{ $isCheck | ternary (pick (get $.Values.resources "limits" | default dict) "memory") (dict "memory" "128Mi") | toJson }}
      {{- if $isCheck }}
          env:
            {{- include "ouzel.variables" $ | nindent 12 }}
          volumeMounts: {{ toJson $.Values.extraVolumeMounts }}
      volumes: {{ toJson $.Values.extraVolumes }}
      {{- else if $.Values.security.enabled }}
          env:
            {{- include "ouzel.tokenVariable" $ | nindent 12 }}
          volumeMounts:
            {{- include "ouzel.tokenMount" $ | nindent 12 }}
      volumes:
        {{- include "ouzel.tokenVolume" $ | nindent 8 }}
      {{- end }}
{{- end }}
