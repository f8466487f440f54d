# shellcheck shell=bash source-path=SCRIPTDIR
# Groups, resources, monitors, the configuration, and the reports about them.
. "$(dirname "$0")/common.sh"

configure <<END
[web]
floating_ip = "127.88.1.100"
[notify.programs]
run = "/bin/true"
[[group]]
name = "web"
servers = ["kiki", "lala", "mimi"]
[[group.resource]]
name = "app"
type = "exec"
start = "/bin/sh -c 'echo started; exec sleep 100000'"
wait = false
[[monitor]]
name = "alive"
type = "pid"
target = "app"
interval = "1s"
recovery = { target = "app", restarts = 3, failovers = 1, final = "none" }
END
pin config check cluster.toml
form
await shows '"state":"normal"' monitor status
# A server's outstanding rehearsal adds a key to the status, which mirror.sh pins.
pin_when_rehearsed() { tasuki --json "$@" >last && ! grep -F '"rehearsals"' last >&2 && record "$@"; }
await pin_when_rehearsed status
await pin_when_rehearsed cluster status
pin cluster clocks
pin cluster times
pin cluster tree
pin stack status
pin server list
tasuki --json check >last || true
record check
tasuki --json check --nagios >last || true
record check --nagios
tasuki --json group status none 2>last || record an error
echo '[cluster]' >bad.toml
tasuki --json config check bad.toml 2>last || record an error

pin plan --server-down=kiki
pin plan --matrix
pin plan --save state.json
pin group status
pin group move web
pin group restart web
pin group stop web
pin group stop web --idempotent
pin group start web --on=kiki
pin group maintenance web --for=1h
pin group status web
pin group maintenance web --end
await shows '"state":"normal"' monitor status
pin monitor fail alive --on=kiki --yes
await shows '"restarts":1' monitor status
await shows '"status":"resolved"' incident list
pin monitor suspend alive --for=1h
pin monitor status
await scrape -v 'tasuki_(mirror|postgresql|rehearsal|file_system)_'
pin monitor resume alive
pin explain web
pin incident list
await shows '"over":true' incident show "$(field id)"
pin incident show "$(field id)"
pin alert seen --all
pin alert list
pin alert test
pin group reset web
await on mimi pin drill web --fault=move --no-probe --dry-run
await on mimi pin drill web --fault=move --no-probe --yes --report-dir=.
pin resource log app
pin history
pin replay
pin replay "$(field id)"
pin_stream event watch --from=1
pin log collect --output=logs.tar.gz

pin type add worker --base=cluster_resource --attribute=port:integer=80,1..999
revision=$(field revision)
pin pool add front --max=1
pin pool modify front --max=2
pin pool status
pin pool delete front
pin resource add job --type=worker --attr=start=/bin/true --attr=stop=/bin/true
pin type list
pin type show worker
pin resource start job --idempotent
pin resource restart job
pin resource relocate job
pin resource stop job
pin resource start job
pin resource status
pin faces run crsctl status resource
pin faces run crsctl stop resource job
pin resource modify job --attr=port=81
pin resource disable job
pin resource enable job
pin resource delete job
pin type delete worker
pin config diff "$revision"
pin config history
# A takeover needs systemd, so tutorial_recipes.rs checks its keys.
pin group add site --recipe=nginx --virtual-ip=127.88.1.101 --unit=nginx --print
# --local-time shows the machine's time zone, and only then.
TZ=JST-9 tasuki --local-time config history | grep -F '+09:00'
TZ=JST-9 tasuki config history | grep '[0-9]Z '
pin config rollback "$revision" --yes
sed -i s/100000/200000/ cluster.toml
pin config push cluster.toml --dry-run
pin config push cluster.toml --yes
pin config show
pin profile show
await pin profile verify

pin registry get groups/web/target
pin registry list groups
pin registry history
pin_stream registry watch --after=1
pin registry backup
pin registry backup backup
pin registry backups
pin registry check backup
pin registry dump backup
pin registry restore backup --dry-run
pin registry restore backup --yes

tasuki lock nightly -- "$program" --json lock list >last
record lock list
"$program" crew join workers 2>crew.log &
await shows workers crew list
pin_stream crew join workers
pin crew list

echo 'a long password' | pin web password mei --role=viewer
pin web login
pin cluster certificate ren --role=admin --out=ren
pin cluster certificate renew --identity=ren --address=127.88.1.1
pin cluster certificate revoke ren --yes
pin cluster certificate list
pin web withdraw mei

mkdir bin
pin faces list
pin faces install bin
pin faces remove bin
pin faces run clpstat
pin faces run clpgrp -n web
pin faces run clpmonctrl -s
pin faces run olsnodes
pin faces run oifcfg getif
pin faces run ocrcheck
await pin group rename web shop
pin cluster suspend
pin cluster resume
pin group stop shop --no-wait

# Last, because a rotation breaks connections under later commands.
pin keys renew --yes
pin keys show
await pin keys finish --yes
await shows '"stage":"alone".*"missing":\[\]' keys show
