# One word per deed. `./just` installs what is missing; whoever has `just` may call it directly.

export CARGO_TERM_COLOR := env("CARGO_TERM_COLOR", "auto")
env := "scripts/env.sh"
# Releases and benchmarks need hardware CRC32C, which only the RocksDB from source has.
# Profilers need symbols and line tables. scripts/release/release-build.sh leaves them out again.
source_env := "HOLDFAST_ROCKSDB=source CARGO_PROFILE_RELEASE_STRIP=none CARGO_PROFILE_RELEASE_DEBUG=line-tables-only scripts/env.sh"
# With --examples the libraries have the same features as in tests, so they are compiled once.
build_programs := "cargo build --workspace --bins --examples"

# List the recipes
[private]
default:
    @{{quote(just_executable())}} --justfile {{quote(justfile())}} --list --unsorted

# Build and start a single node on 127.0.0.1 (arguments go to `holdfast start`)
[group("Run")]
[positional-arguments]
run *args: rocksdb
    @{{env}} scripts/build-local.sh
    @{{env}} scripts/run.sh "$@"

# Build and start three nodes on 127.0.0.1 in this terminal (arguments go to each `holdfast start`; --data-dir is the folder of all three)
[group("Run")]
[positional-arguments]
cluster *args: rocksdb
    @{{env}} scripts/build-local.sh
    @{{env}} scripts/cluster.sh "$@"

# Formatting, lints, and licences, sources and duplicates of dependencies; never writes
[group("Check and test")]
check:
    @scripts/setup/tools.sh build
    @scripts/setup/tools.sh lint
    @scripts/setup/tools.sh linters
    @{{env}} scripts/setup/rocksdb-prebuilt.sh || true
    cargo fmt --all --check
    scripts/lint/lint.py
    cargo tree --locked --quiet --manifest-path node/fuzz/Cargo.toml >/dev/null
    {{env}} scripts/lint/deny.sh check bans licenses sources
    {{env}} cargo clippy --workspace --all-targets -- -D warnings

# Format, and apply what clippy can repair by itself
[group("Check and test")]
fix:
    @scripts/setup/tools.sh build
    @scripts/setup/tools.sh lint
    {{env}} cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Run the tests that start no node, of all crates or of one: `./just quick hub`, `./just quick hub lease`
[group("Check and test")]
[positional-arguments]
quick *args: rocksdb
    @scripts/setup/tools.sh nextest
    {{env}} scripts/test/quick.sh "$@"

# Run the essential tests, which need no root and no server, or all Rust tests whose names match: `./just test takeover`
[group("Check and test")]
[positional-arguments]
test *filter: rocksdb
    @scripts/setup/tools.sh nextest
    @[ $# != 0 ] || scripts/setup/tools.sh pytest
    @{{env}} scripts/test/test.sh {{ if filter == "" { "essential" } else { "rust" } }} "$@"

# Run all other tests; it lists and then installs the servers, clients and browser that they use
[group("Check and test")]
test-rest: rocksdb
    @scripts/setup/tools.sh nextest
    @scripts/setup/test-tools.sh --optional test
    @{{env}} scripts/test/test.sh rest

# Run the client tests alone (arguments go to pytest; BROKER=mosquitto tries the tests on mosquitto)
[group("Check and test")]
clients *args:
    @scripts/setup/test-tools.sh --optional {{ if args =~ "-m long" { "long" } else { "test" } }}
    {{env}} scripts/test/clients.sh {{args}}

# Run the tests with new seeds and large cases, an upgrade and fuzzing, or only some steps: `./just test-long seed=17 sim`
[group("Check and test")]
test-long *args: rocksdb
    @scripts/setup/tools.sh nextest
    @scripts/setup/test-tools.sh --optional long
    @scripts/setup/test-tools.sh --optional interop
    {{env}} scripts/test/test-long.sh {{args}}

# Simulated clusters on virtual time, one seed after the other: `./just sim seed=17 --seeds 500 --nodes 5`
[group("Faults")]
sim seed=`date +%s` *args="--seeds 200": rocksdb
    {{env}} {{build_programs}}
    {{env}} sh -c '"$CARGO_TARGET_DIR/debug/holdfast-chaos" sim --seed "$@"' sim {{trim_start_match(seed, "seed=")}} {{args}}

# A storm over real nodes and every promise checked; the report is storm.html: `./just chaos seed=7 --duration 10m --nodes 5`
[group("Faults")]
chaos seed=`date +%s` *args="--duration 2m": build
    {{env}} sh -c '"$CARGO_TARGET_DIR/release/holdfast-chaos" storm --seed "$@"' chaos {{trim_start_match(seed, "seed=")}} {{args}}

# Kill a single node of the release build again and again under load and check every promise: `./just kill seed=7 --rounds 50`
[group("Faults")]
kill seed=`date +%s` *args="--rounds 20": build
    {{env}} sh -c '"$CARGO_TARGET_DIR/release/holdfast-chaos" kill --seed "$@"' kill {{trim_start_match(seed, "seed=")}} {{args}}

# A night of it: 14,000 simulations of 3 to 7 nodes, then eight storms of 20 minutes over 1 to 7 nodes, then 200 kills
[group("Faults")]
chaos-long seed=`date +%s`: build
    {{env}} scripts/test/chaos-long.sh {{trim_start_match(seed, "seed=")}}

# Search for packets that break the codec or a node, each target for so many seconds: `./just fuzz 600 sequences` for one
[group("Faults")]
fuzz seconds="60" target="": rocksdb
    @scripts/setup/tools.sh build
    @scripts/setup/tools.sh fuzz
    {{env}} scripts/test/fuzz.sh {{seconds}} {{target}}

# Try other people's clients, Home Assistant and Zigbee2MQTT on one node and on three, and write the table of docs/internals/conformance.md
[group("Other programs")]
interop *args: rocksdb
    @scripts/setup/test-tools.sh --optional interop
    {{env}} {{build_programs}}
    {{env}} scripts/test/clients.sh interop {{args}}

# Play generated scripts on mosquitto and Holdfast, and compare: `./just differential seed=7 --scripts 2000 --nodes 3`
[group("Other programs")]
[positional-arguments]
differential *args: rocksdb
    @scripts/setup/test-tools.sh differential
    {{env}} {{build_programs}}
    {{env}} scripts/test/differential.sh "$@"

# Upgrade three and five nodes of earlier commits or tags to this one under load (default: the release before)
[group("Other programs")]
upgrade-test *commit: rocksdb
    @scripts/setup/tools.sh pytest
    {{env}} scripts/test/upgrade-test.sh {{commit}}

# Measure the release build beside mosquitto, or run the benchmark NAME: `./just bench --quick`, `./just bench list`, `./just bench kafka`
[group("Measure")]
[positional-arguments]
bench *args:
    @{{source_env}} scripts/bench.sh "$@"

# Build the release binaries
[group("Release")]
build: rocksdb-source
    {{source_env}} cargo build --release -p holdfast-node -p holdfast-chaos --bins

# Known vulnerabilities of dependencies, before a release (fetches the RustSec database)
[group("Release")]
audit:
    {{env}} scripts/lint/deny.sh check advisories

# Make a release of the tagged version in dist/, also for arm64: archives, Debian packages, images, Helm chart, checksums, SBOM, notes
[group("Release")]
release *args:
    @scripts/setup/tools.sh build
    @scripts/setup/tools.sh release
    {{source_env}} scripts/release/release.sh {{args}}

# Try what `release` has made: the package on a new minimal Debian, then image and compose file under podman, Kubernetes manifests, Helm chart and arm64
[group("Release")]
release-test *args:
    @scripts/setup/test-tools.sh --optional test
    @scripts/setup/tools.sh containers
    {{source_env}} scripts/release/release-test.sh {{args}}

# Try `run` and `test` as an ordinary user of a new minimal Debian in a folder, before a release and after a change of the set-up
[group("Release")]
fresh *args:
    @scripts/setup/fresh.sh {{args}}

# Write docs/internals/conformance.md: every statement of MQTT 3.1.1 and 5.0 with the tests that show it
[group("Documents")]
conformance:
    @scripts/test/conformance.py

# Take the console pictures of the manual from three nodes, after an hour of traffic: `./just screenshots --minutes 6` is quicker
[group("Documents")]
screenshots *args: build
    @scripts/setup/test-tools.sh --optional test
    @scripts/setup/test-tools.sh fonts
    {{env}} sh -c 'HOLDFAST_BIN="$CARGO_TARGET_DIR/release/holdfast" scripts/test/clients.sh program node/tests/console/screenshots.py "$@"' screenshots {{args}}

# Install the RocksDB of conda-forge, or else compile it (the other recipes do this by themselves)
[group("Set-up")]
rocksdb:
    @scripts/setup/tools.sh build
    @{{env}} scripts/setup/rocksdb-prebuilt.sh || {{env}} scripts/setup/rocksdb.sh

# Compile RocksDB once, for releases and benchmarks (they do this by themselves)
[group("Set-up")]
rocksdb-source:
    @scripts/setup/tools.sh build
    @{{source_env}} scripts/setup/rocksdb.sh
