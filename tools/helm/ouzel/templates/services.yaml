# The address with which clients begin.
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "ouzel.nodeSelector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9191 }
    - { name: native, port: 9192 }
    {{- if .Values.http.enabled }}
    # A service mesh would expect plain text on a port called http. The named target skips pods that don't have it yet.
    - { name: registry, port: 8081, targetPort: registry }
    {{- end }}
---
# The names by which nodes find each other, which they must do before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "ouzel.nodeSelector" . | nindent 4 }}
  ports:
    - { name: admin, port: 9191 }
    - { name: peer, port: 9492 }
{{- /* Old pods keep their shards until they restart, so an upgrade that lowers `shards` must keep their ports. */}}
{{- $existing := lookup "v1" "Service" .Release.Namespace (print (include "ouzel.name" .) "-0") }}
{{- $shards := max .Values.shards (sub (dig "spec" "ports" list $existing | len) 3) }}
{{- range $index := until (int .Values.replicas) }}
---
# A restarted pod gets a new address, and clients would dial the old one for as long as DNS caches it. They are
# therefore given a Service for each pod, whose address never changes.
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list $ (print "-" $index)) | nindent 2 }}
spec:
  # A node may lead partitions before it is ready, and while it waits for its stop.
  publishNotReadyAddresses: true
  selector:
    {{- include "ouzel.nodeSelector" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $index }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9191 }
    - { name: native, port: 9192 }
    {{- range until (int $shards) }}
    - { name: shard-{{ . }}, port: {{ add 9193 . }} }
    {{- end }}
{{- end }}
