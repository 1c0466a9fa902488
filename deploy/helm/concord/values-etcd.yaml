# Replaces a Helm chart for etcd. A release with the name NAME has the services NAME-etcd and
# NAME-etcd-headless. As in etcd, the cluster starts without TLS and without authentication.
mode: etcd
nameOverride: etcd
tls:
  enabled: false
# By default, etcd retains all old revisions until a client compacts them. Concord keeps them in memory.
autoCompactionRetention: 1h
# The members accept the flags and the environment variables of etcd in extraArgs and extraEnv.
