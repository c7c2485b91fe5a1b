# shellcheck shell=bash
# Runs the functions `step_NAME` of the script that sources this file, one after another.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# A file per step, with the result of its last run.
results=$target/steps/$(basename "$0")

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

# Prints the commit, with `-dirty` if files differ from it.
describe_tree() {
    git describe --always --dirty --exclude '*' 2>/dev/null || echo unknown
}

print_status() {
    local name
    for name; do
        printf '%-12s%s\n' "$name" "$(cat "$results/$name" 2>/dev/null || echo 'has not run')"
    done
    printf '\nThe tree is at %s.\n' "$(describe_tree)"
}

# Runs a step in a shell of its own, so that it is the same alone as after others.
run_step() {
    local name=$1 began=$SECONDS commit
    commit=$(describe_tree)
    mkdir -p "$results"
    echo "has not passed on $commit" >"$results/$name"

    printf '\n=== %s\n' "$name"
    ("step_$name")
    [ "$(describe_tree)" = "$commit" ] || commit="a tree that changed after $commit"
    echo "passed on $commit in $((SECONDS - began)) s" >"$results/$name"
}

# Usage: run_steps "ALL STEPS" [--list | --status | NAME...]
run_steps() {
    local all name
    read -ra all <<<"$1"
    shift

    case ${1:-} in
    --list)
        printf '%s\n' "${all[@]}"
        return
        ;;
    --status)
        print_status "${all[@]}"
        return
        ;;
    "") set -- "${all[@]}" ;;
    esac

    for name; do
        [[ " ${all[*]} " == *" $name "* ]] || fail "there is no step $name; --list lists them"
    done
    for name; do
        run_step "$name"
    done

    printf '\n=== all steps passed in %s s\n' "$SECONDS"
    print_status "$@"
}
