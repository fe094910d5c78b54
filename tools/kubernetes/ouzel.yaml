# Three nodes, for Kubernetes 1.28 or newer. Kafka clients use ouzel:9092, with TLS and a login.
# The pods wait for the Secret ouzel-token with the cluster token. See docs/containers.md.
apiVersion: v1
kind: Service
metadata:
  name: ouzel
spec:
  selector: { app.kubernetes.io/name: ouzel }
  ports:
    - { name: kafka, port: 9092 }
    - { name: native, port: 9192 }
---
# Gives each pod a name that outlives its address. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: ouzel-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ouzel }
  ports:
    - { name: peer, port: 9492 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ouzel
spec:
  serviceName: ouzel-nodes
  replicas: 3
  # A node is ready only with a majority, so no pod may wait for the one before it.
  podManagementPolicy: Parallel
  # A ready node has caught up. An update gives it this long to get its leaderships back before the next node stops.
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: ouzel }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ouzel }
    spec:
      # Kubernetes would set OUZEL_PORT and more, which the broker refuses as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        # For io_uring: { type: Localhost, localhostProfile: ouzel.json }
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: ouzel }
      containers:
        - name: ouzel
          image: localhost/ouzel:0.1.0
          env:
            - name: INDEX
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: DOMAIN
              value: ouzel-nodes.$(NAMESPACE).svc.cluster.local
            # A variable and not a flag, so that the commands of `kubectl exec` log in with it too.
            - name: OUZEL_TOKEN_FILE
              value: /etc/ouzel-token/token
          args:
            - serve
            - --node-id=$(INDEX)
            - --advertise=ouzel-$(INDEX).$(DOMAIN)
            # With more replicas, list all of them.
            - --join=ouzel-0.$(DOMAIN),ouzel-1.$(DOMAIN),ouzel-2.$(DOMAIN)
            # Clients check the name of the Service in the certificate.
            - --set=tls.names=ouzel,ouzel.$(NAMESPACE),ouzel.$(NAMESPACE).svc,ouzel.$(NAMESPACE).svc.cluster.local
            - --shards=2
            - --set=memory.bytes.max=512MiB
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: admin, containerPort: 9191 }
            - { name: native, containerPort: 9192 }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          # A node that waits for a majority, or copies for hours, must not be restarted.
          startupProbe:
            httpGet: { path: "/ready?local", port: admin }
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /health, port: admin }
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/ouzel }
            # Without subPath, so that a rotated token reaches the running pods.
            - { name: token, mountPath: /etc/ouzel-token, readOnly: true }
      volumes:
        - name: token
          secret: { secretName: ouzel-token, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ouzel
spec:
  maxUnavailable: 1
  # Without a majority, no pod may be ready. Hosts can be drained then too.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app.kubernetes.io/name: ouzel }
---
# Pods of this namespace reach the ports for clients, and only the nodes reach the others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ouzel
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: ouzel }
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: ouzel }
    - from:
        - podSelector: {}
      ports:
        - { port: 9092 }
        - { port: 9192, endPort: 9256 }
