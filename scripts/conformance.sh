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
export STERNPOST_SIZE=${STERNPOST_SIZE:-full} STERNPOST_NO_SKIPS=${STERNPOST_NO_SKIPS:-1}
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

# The property tests get new cases.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$RANDOM}
echo "PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
run -E "not $BLACK_BOX or $FAILPOINTS"
STERNPOST_ENVIRONMENT=Secured run -E "$DOCTOR and $FAILPOINTS"
[ -z "${SHIPPED:-}" ] || export STERNPOST_BIN=$SHIPPED
run -E "$BLACK_BOX and not $FAILPOINTS"
STERNPOST_ENVIRONMENT=Secured run -E "$DOCTOR and not $FAILPOINTS"
run --test ecosystem --no-capture
[ -n "$has_run" ] || { echo "No test has run." >&2; exit 1; }
exit $outcome
