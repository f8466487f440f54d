# All that is different in the lab from the tutorial's sample, deploy/samples/postgres-mirror.toml: where its
# networks are, where the disk is, that containers have no serial port, and that metrics are on.
$a\
\
[metrics]
s/10\.1\.0\./172.30.85./g
s/192\.168\.0\.0/172.30.86.0/
s/192\.168\.0\.\([12]\)/172.30.86.1\1/
s|^data = "/dev/sdb2"|data = "/var/lib/tasuki/mirror/db.data"\nsize = "512 MiB"                 # of a file; a partition has its own|
s|^metadata = "/dev/sdb1" .*|metadata = "/var/lib/tasuki/mirror/db.meta"|
/^\[\[heartbeat\]\]/{
N
/kind = "com"/{
N
d
}
}
