# Shortcuts. The checks are defined in .ci/run, for both developers and CI.

# Format, Clippy and the tests that need neither root nor real time.
quick:
    bash .ci/run quick

# What CI runs; changes nothing.
verify:
    bash .ci/run

# Known vulnerabilities and yanked versions among the dependencies; needs the internet.
advisories:
    cargo deny check advisories

# Applies Clippy's fixes and formats the code.
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Real clusters under seeded faults; needs root: `just chaos --seed 7 --minutes 10`.
chaos *ARGS:
    cargo build -p tasuki
    cargo run -p tasuki-chaos --example chaos -- {{ARGS}}

# Failover over the real actors, in one process.
sim:
    cargo test -p tasuki-sim --test clusters failover -- --nocapture

# Mutation tests: disables each safety rule in turn until the simulator detects it; about 15 minutes.
mutations:
    cargo build -p tasuki-sim --examples
    TASUKI_MUTATIONS=all cargo test -p tasuki-sim --test mutations -- --nocapture

# Checks the quorum, lease and mirror models with larger bounds than CI; takes minutes and gigabytes.
model:
    TASUKI_WHOLE=1 cargo test --release -p tasuki-models -- --nocapture --include-ignored --test-threads=1

# Pairs of virtual machines with shared disks and real watchdog resets; takes minutes.
vm-pair:
    cargo build -p tasuki
    cargo test -p tasuki-tests --test machines vm_pair -- --nocapture --include-ignored --test-threads=1

# More power-loss points for mirrored volumes, on single and paired virtual machines; takes minutes.
vm-mirror:
    cargo build -p tasuki-volume --examples
    cargo test -p tasuki-tests --test machines -- vm_power vm_mirror --nocapture --include-ignored --test-threads=2
    cargo test -p tasuki-volume --test device_vm -- --nocapture --include-ignored

# Every partition pattern of three and five real servers; takes minutes.
partitions:
    cargo build -p tasuki
    TASUKI_WHOLE=1 cargo test -p tasuki-tests --test hosts -- fault_partitions fault_paused --nocapture --include-ignored --test-threads=1

# Mirrored disks: forced split brain, slow replica verification and paused resyncs.
mirror-apart:
    cargo build -p tasuki
    cargo build -p tasuki-tests --examples
    cargo test -p tasuki-tests --test hosts fault_mirror_split_brain -- --include-ignored --nocapture --test-threads=1

# PostgreSQL on a mirrored disk, with 30 power losses of the active server; about 10 minutes.
mirror-postgres:
    cargo build -p tasuki
    TASUKI_KILLS=30 cargo test -p tasuki-tests --test hosts mirror_postgres -- --nocapture

# PostgreSQL on a mirrored disk, through 10 hangs, 30 kills and an upgrade of the node; takes minutes.
mirror-node:
    cargo build -p tasuki
    TASUKI_NODE_HANGS=10 TASUKI_NODE_KILLS=30 cargo test -p tasuki-tests --test hosts fault_mirror_node -- --nocapture

# Rolling upgrade from a feature level 1 build; builds both binaries.
upgrade:
    cargo build -p tasuki --features level-1 --target-dir target/older
    cargo build -p tasuki
    cargo build -p tasuki-tests --examples
    TASUKI_OLDER_PROGRAM={{justfile_directory()}}/target/older/debug/tasuki cargo test -p tasuki-tests --test hosts fault_upgrade -- --nocapture

# Builds the Debian package and the RPM, and tests their contents and the former in a clean Debian.
package:
    cargo build --release
    deploy/debian/build.sh
    deploy/rpm/build.sh
    TASUKI_PROGRAM={{justfile_directory()}}/target/release/tasuki cargo test -p tasuki-tests --test deploy -- deploy_debian deploy_rpm --nocapture

# The Ansible role, with both packages and firewalld, on containers with systemd; needs root and takes minutes.
ansible:
    cargo build -p tasuki
    cargo test -p tasuki-tests --test deploy deploy_ansible -- --nocapture --include-ignored

# A local three-server cluster: `just lab`, then `just lab kill kiki`.
lab *WORDS:
    cargo run --profile lab -- lab {{WORDS}}

# Benchmarks: failover, idle cost and write latency; placement; the resource engine; mirrored volumes.
bench:
    cargo bench -p tasuki-tests --bench failover
    cargo bench -p tasuki-core --bench decision
    cargo bench -p tasuki-sim --bench engine
    cargo bench -p tasuki-tests --bench mirror

# The manual as a searchable site, in target/book; needs mdBook.
book:
    bash .ci/book

# Regenerates the golden files; review the diff before you commit it.
golden:
    UPDATE=1 cargo test -p tasuki-tests --test structure
    UPDATE=1 cargo test -p tasuki-sim --test clusters supervision_tree
    UPDATE=1 cargo test -p tasuki
