#!/usr/bin/env bash
# Runs the black-box suites at full length: 1,000,000 differential operations over 100 seeds, 300
# rounds of kill -9, 50 of power loss, restarts within a second, 300 flipped bits, 50 full stops of
# a cluster, 50 dead leaders, a learner with 1 GB of data, half an hour of robustness tests and
# 100,000 requests to the JSON gateway. Then it tests client libraries in many languages and the
# Kubernetes API server. `make test` runs shorter versions.
#
# SHIPPED names the binary to test. Tests with failpoints always use the debug build. Arguments
# select the tests whose names contain one of them.
set -euo pipefail
export STERNPOST_SEEDS=${STERNPOST_SEEDS:-1-100}
export STERNPOST_OPS=${STERNPOST_OPS:-10000}
export STERNPOST_ROUNDS=${STERNPOST_ROUNDS:-300}
export STERNPOST_POWER_ROUNDS=${STERNPOST_POWER_ROUNDS:-50}
export STERNPOST_NO_SKIPS=${STERNPOST_NO_SKIPS:-1}
export STERNPOST_SLOW_SECS=${STERNPOST_SLOW_SECS:-300}
export STERNPOST_SPACE_SEEDS=${STERNPOST_SPACE_SEEDS:-1-100}
export STERNPOST_CHART_PERCENT=${STERNPOST_CHART_PERCENT:-100}
export STERNPOST_MEMORY=${STERNPOST_MEMORY:-full}
export STERNPOST_MEMORY_SEEDS=${STERNPOST_MEMORY_SEEDS:-6}
export STERNPOST_LOAD_SEEDS=${STERNPOST_LOAD_SEEDS:-1-30}
export STERNPOST_QUOTA_SEEDS=${STERNPOST_QUOTA_SEEDS:-30}
export STERNPOST_CASES=${STERNPOST_CASES:-2000}
export STERNPOST_ROTATIONS=${STERNPOST_ROTATIONS:-50}
export STERNPOST_TAKEOVERS=${STERNPOST_TAKEOVERS:-3}
export STERNPOST_FLIPS=${STERNPOST_FLIPS:-100}
export STERNPOST_RESTART_MS=${STERNPOST_RESTART_MS:-1000}
export STERNPOST_CLUSTER_ROUNDS=${STERNPOST_CLUSTER_ROUNDS:-50}
export STERNPOST_LEARNER_KEYS=${STERNPOST_LEARNER_KEYS:-1000000}
export STERNPOST_FAILOVERS=${STERNPOST_FAILOVERS:-50}
export STERNPOST_ROBUSTNESS_SECS=${STERNPOST_ROBUSTNESS_SECS:-1800}
export STERNPOST_PARTITIONS=${STERNPOST_PARTITIONS:-all}
export STERNPOST_WEATHER_SEEDS=${STERNPOST_WEATHER_SEEDS:-1-60}
export STERNPOST_TERMS=${STERNPOST_TERMS:-3}
export STERNPOST_MIXED_RUNS=${STERNPOST_MIXED_RUNS:-100}
export STERNPOST_MIXED_SEEDS=${STERNPOST_MIXED_SEEDS:-50}
export STERNPOST_SWITCH_SEEDS=${STERNPOST_SWITCH_SEEDS:-100}
export STERNPOST_MIXED_OPS=${STERNPOST_MIXED_OPS:-5000}
export STERNPOST_PAUSE_MS=${STERNPOST_PAUSE_MS:-2000}
export STERNPOST_FAULTS=${STERNPOST_FAULTS:-7}
export STERNPOST_GATEWAY_REQUESTS=${STERNPOST_GATEWAY_REQUESTS:-100000}
export STERNPOST_ARCHIVE_ROUNDS=${STERNPOST_ARCHIVE_ROUNDS:-20}
export STERNPOST_LIFE_CYCLES=${STERNPOST_LIFE_CYCLES:-40}
export STERNPOST_ARCHIVE_MOMENTS=${STERNPOST_ARCHIVE_MOMENTS:-50}
export STERNPOST_RECOVERY_SEEDS=${STERNPOST_RECOVERY_SEEDS:-200}
export STERNPOST_CHART_SEEDS=${STERNPOST_CHART_SEEDS:-1-200}
STERNPOST_PREVIOUS_BIN=${STERNPOST_PREVIOUS_BIN:-$(scripts/previous-release.sh)}
export STERNPOST_PREVIOUS_BIN
scripts/deps.sh clients
(cd conformance/reference/azurite && npm ci --silent)
scripts/kubernetes.sh
scripts/older-etcd.sh
scripts/conda.sh kubernetes-client kubectl

export NEXTEST_PROFILE=long NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-2}
readonly BLACK_BOX='package(sternpost-conformance)'
readonly FAILPOINTS='test(/^failpoints::|::a_member_diverges$|^traces::a_delay_appears/)'
readonly DOCTOR='test(/^doctor_(member|cluster)::/)'
names=("$@") outcome=0 has_run=
run() {
    scripts/nextest.sh --run-ignored all --no-tests=pass "$@" "${names[@]}" || outcome=1
    ! grep -qs '<testcase' "target/nextest/$NEXTEST_PROFILE/junit.xml" || has_run=yes
}

# The simulation with 2,000 seeds, and the property tests with new cases.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$RANDOM}
echo "PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
SEEDS=${SEEDS:-1-2000} run -E "not $BLACK_BOX or $FAILPOINTS"
STERNPOST_DOCTOR_SECURED=1 run -E "$DOCTOR and $FAILPOINTS"
[ -z "${SHIPPED:-}" ] || export STERNPOST_BIN=$SHIPPED
run -E "$BLACK_BOX and not $FAILPOINTS"
STERNPOST_DOCTOR_SECURED=1 run -E "$DOCTOR and not $FAILPOINTS"
run --test ecosystem --no-capture
[ -n "$has_run" ] || { echo "No test has run." >&2; exit 1; }
exit $outcome
