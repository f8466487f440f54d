#!/bin/sh
# Runs etcd and Patroni on one of three lab machines, with two synchronous standbys.
# Variables: SERVER, ADDRESS (on the interconnect), PEERS (etcd's initial cluster), BINDIR, DIRECTORY, TIMES (YAML).
set -eu
install -d -o postgres "$DIRECTORY"
cd "$DIRECTORY"
# After a power loss, its process id may belong to another process.
rm -f data/postmaster.pid
etcd --name "$SERVER" --data-dir etcd --initial-cluster "$PEERS" \
    --listen-peer-urls "http://$ADDRESS:2380" --initial-advertise-peer-urls "http://$ADDRESS:2380" \
    --listen-client-urls "http://$ADDRESS:2379" --advertise-client-urls "http://$ADDRESS:2379" >>etcd.log 2>&1 &
cat >patroni.yml <<END
scope: bench
name: $SERVER
restapi: {listen: "0.0.0.0:8008", connect_address: "$ADDRESS:8008"}
etcd3: {host: "$ADDRESS:2379"}
watchdog: {mode: "off"}
bootstrap:
  dcs:
    {$TIMES, synchronous_mode: true, synchronous_mode_strict: true, synchronous_node_count: 2,
     postgresql: {use_pg_rewind: true}}
  initdb: [data-checksums]
  pg_hba: [local all all trust, host all all 10.77.0.0/24 trust, host all all 192.168.77.0/24 trust,
           host replication all 192.168.77.0/24 trust, host replication all 127.0.0.1/32 trust,
           host all all 127.0.0.1/32 trust]
postgresql:
  listen: 0.0.0.0:5432
  connect_address: $ADDRESS:5432
  data_dir: $DIRECTORY/data
  bin_dir: $BINDIR
  pgpass: $DIRECTORY/pgpass
  parameters: {unix_socket_directories: $DIRECTORY}
  authentication:
    superuser: {username: postgres, password: unused}
    replication: {username: replicator, password: unused}
END
until curl --silent --fail --noproxy "*" "http://$ADDRESS:2379/health" >/dev/null; do sleep 0.2; done
exec setpriv --reuid=postgres --regid=postgres --init-groups patroni patroni.yml >>patroni.log 2>&1
