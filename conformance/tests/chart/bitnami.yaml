# The real etcd with the names, paths and user of Bitnami's chart. The test adds the member list.
kind: StatefulSet
metadata: {name: my-etcd}
spec:
  replicas: REPLICAS
  podManagementPolicy: Parallel
  template:
    spec:
      containers:
        - command:
            - reference
            - --name=$(POD)
            - --data-dir=/bitnami/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --advertise-client-urls=http://$(POD).my-etcd-headless.default.svc.cluster.local:2379
            - --initial-advertise-peer-urls=http://$(POD).my-etcd-headless.default.svc.cluster.local:2380
            - --initial-cluster-token=etcd-cluster-k8s
            - --initial-cluster=MEMBERS
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          securityContext: {runAsUser: 1001}
          readinessProbe: {httpGet: {port: 2379, path: /health}}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
