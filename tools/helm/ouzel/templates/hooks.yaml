{{- $name := include "ouzel.name" . }}
{{- $replicas := int .Values.replicas }}
{{- /* `lookup` finds nothing under Argo CD and `helm template`, so they treat every version as a first install. */}}
{{- $set := .Release.IsUpgrade | ternary (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) dict }}
{{- $oldReplicas := dig "spec" "replicas" 0 $set | int }}

{{- /* A rollback runs the hooks of an old revision, which cannot know how many replicas there will be by then. */}}
{{- $shrink := dict "name" "shrink" "events" (gt $oldReplicas $replicas | ternary "pre-upgrade,pre-rollback" "pre-rollback") }}
{{- /* The bootstrap Service could choose a node that is leaving. */}}
{{- $staying := list }}
{{- range until $replicas }}
{{- $staying = append $staying (include "ouzel.host" (list $ .)) }}
{{- end }}
{{- $leaving := list (print "--from-id=" $replicas) (print "--service=" (include "ouzel.host" (list . $replicas)) ".") }}
{{- $_ := set $shrink "command" (concat (list "ouzel" "kubernetes" "shrink" (print "--admin=" (join "," $staying))) $leaving) }}

{{- /* If the last rollout is stuck or no pod is ready, the cluster cannot become healthy without this upgrade. */}}
{{- $status := get $set "status" | default dict }}
{{- $isRolledOut := and (get $status "readyReplicas") (eq (get $status "currentRevision") (get $status "updateRevision")) }}
{{- $health := dict "name" "health" "events" (empty $isRolledOut | ternary "test" "pre-upgrade,test") }}
{{- $wait := print "--wait=" (int .Values.updates.beginWaitSeconds) }}
{{- $_ = set $health "command" (list "ouzel" "cluster" "status" (print "--admin=" (include "ouzel.service" .)) $wait) }}

{{- /* The removal comes before the health check, because a departing node may be a dead one. */}}
{{- range $index, $hook := list $shrink $health }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ouzel.metadata" (list $ (print "-" $hook.name)) | nindent 2 }}
  annotations:
    {{- include "ouzel.hook" (list $hook.events (add1 $index)) | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A second pod would restart a removal that an operator has cancelled.
  backoffLimit: 0
  template:
    metadata:
      {{- include "ouzel.hookLabels" $ | nindent 6 }}
    spec:
      {{- include "ouzel.hookPod" (list $ "") | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: {{ $hook.name }}
          {{- include "ouzel.container" $ | nindent 10 }}
          {{- include "ouzel.hookResources" $ | nindent 10 }}
          command: {{ toJson $hook.command }}
      {{- if $.Values.security.enabled }}
          {{- include "ouzel.tokenVariable" $ | nindent 10 }}
          volumeMounts:
            {{- include "ouzel.tokenMount" $ | nindent 12 }}
      volumes:
        {{- include "ouzel.tokenVolume" $ | nindent 8 }}
      {{- end }}
{{- end }}

{{- $isServing := false }}
{{- range until $oldReplicas }}
{{- range lookup "v1" "Pod" $.Release.Namespace (print $name "-" .) | dig "status" "containerStatuses" list }}
{{- $isServing = or $isServing .started }}
{{- end }}
{{- end }}
{{- if and $oldReplicas (not $isServing) }}
---
# No node is serving clients, for example after a mistake in the first install. A rolling update would then stall at the
# first pod, which cannot get ready without a majority. To run this hook, Helm deletes the StatefulSet of the same name,
# and the upgrade then creates it again, so all pods are replaced together. The volumes are kept.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
  annotations:
    {{- include "ouzel.hook" (list "pre-upgrade" 3) | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: 0
  selector:
    matchLabels: { ouzel/placeholder: {{ $name }} }
  template:
    metadata:
      labels: { ouzel/placeholder: {{ $name }} }
    spec:
      {{- include "ouzel.pod" (list . "") | nindent 6 }}
      containers:
        - name: ouzel
          {{- include "ouzel.container" . | nindent 10 }}
{{- end }}
