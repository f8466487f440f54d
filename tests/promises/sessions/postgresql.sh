# shellcheck shell=bash source-path=SCRIPTDIR
# A replicated database.
. "$(dirname "$0")/common.sh"

chmod 755 .
install -d -o postgres -m 700 pg-{kiki,lala,mimi} backup
(umask 077 && echo 'a long password' >password)
own() {
  # Connections would otherwise come from 127.0.0.1, which is no server's address.
  ip address add "$2/32" dev lo
  echo "$1 = { directory = '$PWD/pg-$1', socket_directory = '$PWD/pg-$1', parameters = { listen_addresses = '$2' } }"
}
configure </dev/null
form
configure <<END
[[resource]]
name = "pg"
type = "postgresql"
cardinality = "uniform"
bindir = "$3"
network = "lan"
password_file = "$PWD/password"
restore_backup = "cp -a $PWD/backup/base/. \$PGDATA"
parameters = { restore_command = "cp $PWD/backup/base/pg_wal/%f %p" }
per_server = { $(own kiki 127.88.1.1), $(own lala 127.88.1.2), $(own mimi 127.88.1.3) }
[[group]]
name = "db"
servers = ["kiki", "lala", "mimi"]
resource = [{ name = "primary", type = "promoted", of = "pg" }]
END
tasuki config push cluster.toml --yes
await shows '("role":"a?synchronous".*){2}' postgresql status pg
pin postgresql status pg
pin postgresql restart pg
setpriv --reuid=postgres --regid=postgres --init-groups "$3/pg_basebackup" -h "$PWD/pg-kiki" -c fast -D backup/base
pin postgresql restore pg --server=kiki --accept-loss
# As an upgrade that was interrupted before its first step, which needs no second version of PostgreSQL.
origin=$(tasuki --json registry list notes | grep -o 'origin=[^ ]*' | tail -n 1)
tasuki __stand-in crm_attribute -- --type crm_config --name pg-upgrade --update "{^origin^:^${origin#*=}^,^from^:^$3^,^to^:^/new^}"
pin postgresql upgrade pg --undo
# As a primary records a slot that it lacks.
tasuki __stand-in crm_attribute -- --type crm_config --name pg-slot:cdc --update lost
pin postgresql forget-slot pg --slot=cdc --accept-loss
# One of them is a standby.
pin postgresql rebuild pg --server=mimi || pin postgresql rebuild pg --server=lala
tasuki group stop db --force
pin postgresql promote pg --server=kiki --accept-loss
# A standby cluster of that database, on the same servers.
tasuki group start db --on kiki
install -d -o postgres -m 700 site-{kiki,lala,mimi}
sed -e '/^\[\[resource\]\]/,$!d' -e 's/"pg"/"site"/; s/"db"/"site-db"/; s/"primary"/"leader"/; s/pg-/site-/g' \
  -e 's/^restore_backup.*/port = 5433\nupstream = "127.88.1.1:5432"/' cluster.toml >site.toml
cat site.toml >>cluster.toml
tasuki config push cluster.toml --yes
await shows '"role":"leader"' postgresql status site
await shows '("role":"asynchronous".*){2}' postgresql status site
# A new copy has replayed no commit yet, and a null would not pin the type. The upstream's agent commits every 2 s.
await shows '"last_commit_ms":[0-9]' postgresql status site
pin postgresql status site
await scrape tasuki_postgresql_
pin postgresql promote-cluster site --force
