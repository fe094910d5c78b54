{{- $settingVolumes := include "ouzel.settingVolumes" . | fromYaml }}
{{- $name := include "ouzel.name" . }}
{{- $check := list "ouzel" "kubernetes" "check" "/etc/ouzel-declarations/values.json" }}
{{- /* The bucket is only tried when its values change, so that an outage of the store doesn't block other upgrades. */}}
{{- $oldBucket := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "checksum/bucket" "" }}
{{- if and .Values.bucket.url (ne $oldBucket (toJson .Values.bucket | sha256sum)) }}
{{- $check = append $check "--bucket" }}
{{- end }}
{{- $commands := dict "check" (concat $check .Values.extraArgs) }}
{{- if and .Values.restore.enabled (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print "data-" $name "-0"))) }}
{{- $restore := include "ouzel.restoreCommand" . | fromYamlArray }}
{{- $_ := set $commands "restore" (append $restore (print "--check=" (include "ouzel.service" .))) }}
{{- end }}
# Starts the new image with the nodes' settings and volumes, so that most mistakes show up before any pod stops.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ouzel.metadata" (list . "-check") | nindent 2 }}
  annotations:
    {{- include "ouzel.hook" (list "pre-install,pre-upgrade" 0) | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Kubernetes would otherwise retry forever if it cannot pull the image or mount a volume.
  activeDeadlineSeconds: {{ max 10 .Values.updates.beginWaitSeconds }}
  template:
    metadata:
      {{- include "ouzel.hookLabels" . | nindent 6 }}
      annotations:
        ouzel/declarations: {{ include "ouzel.declarations" . | quote }}
    spec:
      {{- include "ouzel.hookPod" (list . .Values.seccompProfile) | nindent 6 }}
      automountServiceAccountToken: false
      {{- if and .Values.bucket.url .Values.serviceAccountName }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      {{- end }}
      containers:
        {{- range $container, $command := $commands }}
        - name: {{ $container }}
          {{- include "ouzel.container" $ | nindent 10 }}
          command: {{ toJson $command }}
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            # Whether memory.bytes.max is valid depends on the limit.
            limits: {{ pick (get $.Values.resources "limits" | default dict) "memory" | toJson }}
          env:
            - { name: OUZEL_NODE_ID, value: "0" }
            - { name: OUZEL_ADVERTISE, value: "{{ include "ouzel.host" (list $ 0) }},peer={{ include "ouzel.peerHost" (list $ 0) }}" }
            {{- include "ouzel.variables" $ | nindent 12 }}
          volumeMounts:
            {{- include "ouzel.declarationsMount" $ | nindent 12 }}
            {{- toYaml $settingVolumes.volumeMounts | nindent 12 }}
        {{- end }}
      volumes:
        {{- include "ouzel.declarationsVolume" . | nindent 8 }}
        {{- toYaml $settingVolumes.volumes | nindent 8 }}
