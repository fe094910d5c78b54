{{- include "ouzel.check" . -}}
{{- $name := include "ouzel.name" . -}}
{{- $stopWait := int .Values.updates.stopWaitSeconds -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicas }}
  # A node is ready only with a majority, so no pod may wait for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "ouzel.nodeSelector" . | nindent 6 }}
  # From three replicas on, the template does not depend on their number, so scaling restarts no pod.
  template:
    metadata:
      labels:
        {{- merge (include "ouzel.nodeSelector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- $annotations := deepCopy .Values.podAnnotations }}
        {{- if .Values.external.enabled }}
        {{- /* A node reads its addresses only at its start. */}}
        {{- $addresses := pick .Values.external "type" "host" "hosts" "port" "firstNodePort" }}
        {{- $_ := set $annotations "checksum/addresses" (toJson $addresses | sha256sum) }}
        {{- end }}
        {{- toYaml $annotations | nindent 8 }}
    spec:
      {{- include "ouzel.pod" (list . .Values.seccompProfile) | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # After preStop, a node ends within a minute.
      terminationGracePeriodSeconds: {{ add $stopWait 70 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              {{- include "ouzel.nodeSelector" . | nindent 14 }}
      affinity:
        podAntiAffinity:
          {{- $nodes := dict "matchLabels" (include "ouzel.nodeSelector" . | fromYaml) }}
          {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
          {{- if eq .Values.spread.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- list $apart | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- list (dict "weight" 100 "podAffinityTerm" $apart) | toYaml | nindent 12 }}
          {{- end }}
      containers:
        - {{- include "ouzel.container" . | nindent 10 }}
          image: {{ include "ouzel.image" . | quote }}
          env:
            - name: INDEX
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            {{- with .Values.rackLabel }}
            - name: OUZEL_RACK
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['{{ . }}']" }
            {{- end }}
            {{- include "ouzel.variables" . | nindent 12 }}
          args:
            - serve
            - --node-id=$(INDEX)
            {{- if .Values.external.enabled }}
            - --kafka=[::]:9092,external=[::]:9094
            - --config=/etc/ouzel-addresses/$(INDEX).toml
            {{- else }}
            - --kafka=[::]:9092
            - --advertise={{ include "ouzel.host" (list . "$(INDEX)") }},peer={{ include "ouzel.peerHost" (list . "$(INDEX)") }}
            {{- end }}
            {{- include "ouzel.flags" . | nindent 12 }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            {{- if .Values.external.enabled }}
            - { name: external, containerPort: 9094 }
            {{- end }}
            - { name: admin, containerPort: 9191 }
            - { name: native, containerPort: 9192 }
          resources: {{ toJson .Values.resources }}
          # A node that waits for a majority, or copies for hours, must not be restarted.
          startupProbe:
            httpGet: { path: "/ready?local", port: admin }
            periodSeconds: 2
            failureThreshold: 900
          # An update goes on once the new pod has caught up.
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /health, port: admin }
            timeoutSeconds: 5
            # A node that hangs must not wait for its own health in preStop.
            terminationGracePeriodSeconds: 20
          {{- if $stopWait }}
          # Kubernetes stops the next pod of an update even if a pod with a lower index is down.
          lifecycle:
            preStop:
              exec:
                command: [ouzel, cluster, status, --wait={{ $stopWait }}]
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/ouzel }
            {{- if .Values.security.enabled }}
            {{- include "ouzel.tokenMount" . | nindent 12 }}
            {{- end }}
            {{- if .Values.external.enabled }}
            - { name: addresses, mountPath: /etc/ouzel-addresses, readOnly: true }
            {{- end }}
            {{- if .Values.bucket.existingSecret }}
            - { name: bucket, mountPath: /etc/ouzel-bucket, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or .Values.security.enabled .Values.bucket.existingSecret .Values.extraVolumes }}
      volumes:
        {{- if .Values.security.enabled }}
        {{- include "ouzel.tokenVolume" . | nindent 8 }}
        {{- end }}
        {{- if .Values.external.enabled }}
        - name: addresses
          configMap: { name: {{ $name }}-addresses }
        {{- end }}
        {{- with .Values.bucket.existingSecret }}
        - name: bucket
          secret:
            secretName: {{ quote . }}
            items: [{ key: credentials, path: credentials, mode: 288 }] # 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  # Volumes outlive their pods. With `whenScaled: Delete`, a `kubectl scale --replicas 0` would delete all records.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
