# shellcheck shell=bash
# Runs the functions `step_NAME` of the script that sources this file.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# A file per step, with the result of its last run.
results=$target/steps/$(basename "$0")

manual_steps=()

# These scripts compile each crate once. That is quicker without the data for incremental builds.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=2
# Huge pages in the compiler's allocator, jemalloc, save page faults.
export MALLOC_CONF=thp:always,metadata_thp:always

fail() {
    printf 'FAILED: %s\n' "$1" >&2
    exit 1
}

# Usage: limit_time DURATION COMMAND...
# `timeout` ends all children through a process group of its own, which Ctrl-C does not reach.
limit_time() (
    timeout --verbose "$@" &
    trap 'kill $!; wait; exit 130' INT TERM
    wait $!
)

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
        printf '%-16s%s\n' "$name" "$(cat "$results/$name" 2>/dev/null || echo 'has not run')"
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

# Runs the steps of one side of a stage, until one fails here or on the other side.
run_side() (
    set -e
    trap '[ $? = 0 ] || echo "$name" >>"$results/.failed"' EXIT
    trap 'exit 130' INT
    for name in $1; do
        [ ! -e "$results/.failed" ] || break
        run_step "$name"
    done
)

# Runs two lists of steps side by side. The output of the second follows that of the first.
run_side_by_side() {
    local log=$results/.output statuses
    mkdir -p "$results"
    rm -f "$results/.failed"

    # Nothing passes through the pipe: unlike `&`, it lets Ctrl-C reach both sides.
    # Testing its status with `if` or `||` would make the steps ignore their errors.
    set +e
    { run_side "$1" >&3 3>&- | run_side "$2" </dev/null >"$log" 2>&1 3>&-; } 3>&1
    statuses=${PIPESTATUS[*]}
    set -e

    # The output of a side that passed must not bury the failure of the other.
    [[ $statuses == [1-9]*" 0" ]] || cat "$log"
    [ "$statuses" = "0 0" ] || fail "$(xargs <"$results/.failed")"
}

run_stage() {
    local name
    if [[ $1 == *"|"* ]]; then
        run_side_by_side "${1%|*}" "${1#*|}"
    else
        for name in $1; do
            run_step "$name"
        done
    fi
}

# Usage: run_steps STAGES [--help | --list | --status | NAME...]
# STAGES has a line of steps for each stage. In the line `a b | c`, c runs beside a and b.
# Named steps run one after another. Those in the array `manual_steps` run only by name.
run_steps() {
    local stages stage all name
    mapfile -t stages <<<"$1"
    read -ra all <<<"${stages[*]//|/}"
    shift

    case ${1:-} in
    --help | -h)
        # The script's opening comment.
        sed -n '1d; /^#/!q; s/^# \?//p' ".ci/$(basename "$0")"
        return
        ;;
    --list)
        printf '%s\n' "${all[@]}" "${manual_steps[@]/%/ (manual)}"
        return
        ;;
    --status)
        print_status "${all[@]}" "${manual_steps[@]}"
        return
        ;;
    "") set -- "${all[@]}" ;;
    *) stages=("$*") ;;
    esac

    for name; do
        declare -F "step_$name" >/dev/null || fail "there is no step $name; --list lists them"
    done
    for stage in "${stages[@]}"; do
        run_stage "$stage"
    done

    printf '\n=== all steps passed in %s s\n' "$SECONDS"
    print_status "$@"
}
