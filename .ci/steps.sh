# shellcheck shell=bash
# Runs the functions `step_NAME` of the script that sources this file, one after another.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# These scripts compile each crate once. That is quicker without the data for incremental builds.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=2

fail() {
    printf 'FAILED: %s\n' "$1" >&2
    exit 1
}

# Names the programs that .ci/install has put into the build folder, for the tests.
use_engines() {
    [ "$(id -u)" = 0 ] || return 0
    export TAILWATER_TEST_MINIO=${TAILWATER_TEST_MINIO:-$target/minio/bin/minio}
    export TAILWATER_TEST_AZURITE=${TAILWATER_TEST_AZURITE:-$target/azurite/node_modules/.bin/azurite-blob}
    export TAILWATER_TEST_COMPOSE=${TAILWATER_TEST_COMPOSE:-$target/engines/bin/docker-compose}
    export KUBE_TOOLS=${KUBE_TOOLS:-$target/kubernetes}
    export TAILWATER_TEST_KUBECTL=${TAILWATER_TEST_KUBECTL:-$KUBE_TOOLS/bin/kubectl}
    # Root has all engines and can create namespaces, so no test may be skipped.
    export TAILWATER_TEST_REQUIRE_ALL=${TAILWATER_TEST_REQUIRE_ALL-1}
}

# Usage: run_steps "ALL STEPS" [--list | NAME...]
run_steps() {
    local all=$1 name began times=""
    shift

    if [ "${1:-}" = --list ]; then
        tr ' ' '\n' <<<"$all"
        return
    fi
    for name; do
        [[ " $all " == *" $name "* ]] || fail "there is no step $name; --list lists them"
    done

    for name in ${*:-$all}; do
        printf '\n=== %s\n' "$name"
        began=$SECONDS
        "step_$name"
        times+=$(printf '\n%6s s  %s' $((SECONDS - began)) "$name")
    done

    printf '\n=== all steps passed in %s s%s\n' "$SECONDS" "$times"
}
