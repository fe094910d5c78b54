{{- include "ouzel.check" . -}}
{{- $name := include "ouzel.name" . -}}
{{- $stopWait := int .Values.updates.stopWaitSeconds -}}
{{- $settingVolumes := include "ouzel.settingVolumes" . | fromYaml -}}
{{- $mounts := append $settingVolumes.volumeMounts (dict "name" "data" "mountPath" "/var/lib/ouzel") -}}
{{- if .Values.external.enabled -}}
  {{- $mounts = append $mounts (dict "name" "addresses" "mountPath" "/etc/ouzel-addresses" "readOnly" true) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
  annotations:
    checksum/bucket: {{ toJson .Values.bucket | sha256sum | quote }}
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
      automountServiceAccountToken: false
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # After preStop, a node ends within a minute, and then lingers.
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
      {{- if .Values.restore.enabled }}
      initContainers:
        - name: restore
          {{- include "ouzel.container" . | nindent 10 }}
          command: {{ include "ouzel.restoreCommand" . | fromYamlArray | toJson }}
          env:
            {{- include "ouzel.nodeVariables" . | nindent 12 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- toYaml $mounts | nindent 12 }}
      {{- end }}
      containers:
        - name: ouzel
          {{- include "ouzel.container" . | nindent 10 }}
          # A pod's address disappears before its Service stops forwarding to it, and a client that dials in between hangs
          # for up to 30 s. The node therefore lingers with closed ports until the clients have stopped dialling it.
          args: {{ concat (list "serve" "--linger=5") .Values.extraArgs | toJson }}
          env:
            {{- include "ouzel.nodeVariables" . | nindent 12 }}
          # The root is read-only, and commands such as `ouzel profile export` write to the working directory.
          workingDir: /tmp
          ports:
            - { name: kafka, containerPort: 9092 }
            {{- if .Values.external.enabled }}
            - { name: external, containerPort: 9094 }
            {{- end }}
            - { name: admin, containerPort: 9191 }
            - { name: native, containerPort: 9192 }
            {{- if .Values.http.enabled }}
            - { name: registry, containerPort: 8081 }
            {{- end }}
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
                command:
                  - ouzel
                  - kubernetes
                  - pre-stop
                  - --wait={{ $stopWait }}
                  - --service={{ $name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}.
          {{- end }}
          volumeMounts:
            {{- toYaml $mounts | nindent 12 }}
      volumes:
        {{- toYaml $settingVolumes.volumes | nindent 8 }}
        {{- if .Values.external.enabled }}
        - name: addresses
          configMap: { name: {{ $name }}-addresses }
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
