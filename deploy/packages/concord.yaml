# Settings of the member that the service concord runs. 'concord serve --help' describes all settings.
# After a change, run 'systemctl restart concord'. For certificates, secrets and the log level,
# 'systemctl reload concord' is sufficient.

# prod requires authentication, and stores the data in /var/lib/concord.
env: prod

# Members with the same cluster name and the same secret form one cluster. Without the files in
# /etc/concord/keys, the member does not start. To create the files on the first machine:
#   sudo -u concord concord init /etc/concord/keys --host HOST1 --host HOST2 --host HOST3
cluster: concord
secret-file: /etc/concord/keys/secret
root-token-file: /etc/concord/keys/root.token
tls-cert: /etc/concord/keys/server.pem
tls-key: /etc/concord/keys/server.key
tls-client-ca: /etc/concord/keys/ca.pem
client-addr: 0.0.0.0:2379

# Number of members that form a new cluster. Use the same number on all machines.
bootstrap-expect: 3

# Machines with other members, for networks without multicast, such as most cloud networks.
#join: [HOST1, HOST2, HOST3]

# Name of the member. The default is the host name.
#name: n1

# debug, info, warn or error
#log-level: info

# Address for /metrics, /livez and /readyz without TLS.
#metrics-addr: 127.0.0.1:8080

# Maximum memory for the data of the cluster.
#memory-limit: 2GiB

# Scheduled backups. Use the same settings on all machines. A directory must be shared by all members, and the
# service can write to it only with ReadWritePaths=DIR in the section [Service] of 'systemctl edit concord'.
#backup-to: s3://BUCKET/PREFIX
# File in the format of ~/.aws/credentials that the user concord can read. The default is the role of the machine.
#backup-s3-credentials: /etc/concord/s3-credentials
# Only for another server than AWS.
#backup-s3-endpoint: https://s3.example.com
#backup-s3-ca: /etc/concord/s3-ca.pem
# Public key of age-keygen, for encrypted backups. Store the private key on another machine.
#backup-recipient: age1...
# Time between two full backups. Changes are uploaded every 10 s.
#backup-interval: 6h
# Every moment of this time can be restored. Of older backups, the last ones of some days, weeks and months remain.
#backup-keep-all: 72h
#backup-keep-daily: 7
#backup-keep-weekly: 4
#backup-keep-monthly: 12
