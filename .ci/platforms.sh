# shellcheck shell=bash disable=SC2154 # .ci/release sets the variables.
# The steps of .ci/release for other systems than this machine's. Unoptimized builds prove that the
# static ones and that for macOS work; only the default target is built as users get it.

# Usage: use_build_directory TARGET
use_build_directory() {
    # In one directory, each change of target between these would compile all macros again.
    export CARGO_TARGET_DIR=$cross/build-${1##*-}
}

# Usage: compile_unoptimized TARGET [-- RUSTC_OPTION...]
compile_unoptimized() (
    use_build_directory "$1"
    packaging/compile "$1" --profile dev "${@:2}"
)

# Usage: wrap NAME COMMAND...
# Prints the path of a program that runs the command with its own arguments, for TAILWATER_BIN.
wrap() {
    local wrapper=$cross/wrappers/$1/tailwater
    mkdir -p "${wrapper%/*}"
    printf '#!/usr/bin/env bash\nexec %s "$@"\n' "$(printf '%q ' "${@:2}")" >"$wrapper"
    chmod +x "$wrapper"
    echo "$wrapper"
}

step_old-glibc() {
    step_build
    local libraries=$cross/conda/x86_64-conda-linux-gnu/sysroot/lib64
    run_tutorial "$(wrap old-glibc "$libraries/ld-2.17.so" --inhibit-cache --library-path "$libraries" "$tailwater")"
}

step_musl() {
    [ "$(id -u)" = 0 ] || fail "a root without libraries needs root"
    local binary
    binary=$(compile_unoptimized x86_64-unknown-linux-musl)

    # The root has the binary and the directory of the tests' files, and nothing else.
    run_tutorial "$(wrap musl bwrap --ro-bind "$binary" /tailwater --bind /tmp /tmp --dev /dev /tailwater)"
}

step_arm() {
    step_build
    local binary arm
    binary=$(compile_unoptimized aarch64-unknown-linux-musl)
    arm=$(wrap arm qemu-aarch64 "$binary")
    local -x TAILWATER_TEST_EMULATED=1

    run_tutorial "$arm"
    run_tutorial "$(wrap arm-64k qemu-aarch64 -p 65536 "$binary")"
    # The directories of all releases. One test at a time, because the emulator is slow.
    TAILWATER_BIN=$arm cargo test --locked --test compat -- --test-threads 1 stopped:: killed::
    TAILWATER_BIN=$tailwater TAILWATER_TEST_OTHER_BIN=$arm cargo test --locked --test cluster builds::
}

# Only Apple's SDK has the frameworks. For the linker, a list of their symbols stands in for each.
# That proves the link, but not that macOS has these symbols.
write_framework() { # directory, name, crates
    local framework=$1/$2.framework manifests
    manifests=$(cargo metadata --locked --format-version 1 --filter-platform aarch64-apple-darwin |
        grep -oE "\"manifest_path\":\"[^\"]*/($3)-[0-9][^/\"]*/" | cut -d '"' -f 4)
    mkdir -p "$framework"
    cat >"$framework/$2.tbd" <<END
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/$2.framework/Versions/A/$2'
exports:
  - targets: [ arm64-macos ]
    symbols: [ $(xargs -d '\n' grep -rhoP --include '*.rs' '\b(fn|static( mut)?) \K(k|_*[A-Z])\w+' <<<"$manifests" |
        sort -u | sed 's/^/_/' | paste -sd ,) ]
...
END
}

compile_for_macos() {
    local frameworks=$cross/frameworks
    write_framework "$frameworks" CoreFoundation 'core-foundation-sys|objc2-core-foundation'
    write_framework "$frameworks" IOKit objc2-io-kit
    write_framework "$frameworks" Security security-framework-sys
    compile_unoptimized aarch64-apple-darwin -- -L "framework=$frameworks"
}

step_macos() {
    compile_for_macos
    use_build_directory aarch64-apple-darwin
    cargo-zigbuild check --locked --target aarch64-apple-darwin --workspace --all-targets \
        --features tailwater/nats,tailwater-integration/tools
}

# Packs the unoptimized binaries beside the default one, as a release does.
step_targets() {
    step_build
    [ "$(id -u)" = 0 ] || fail "packaging/check needs root"
    local out=$cross/packages triple binary
    local options=(--host-binary "$tailwater" --out "$out" --max-image-mb 0)
    rm -rf "$out"

    packaging/build --target x86_64-unknown-linux-gnu --binary "$tailwater" "${options[@]}" archive wheel
    for triple in {x86_64,aarch64}-unknown-linux-musl; do
        binary=$(compile_unoptimized "$triple")
        packaging/build --target "$triple" --binary "$binary" "${options[@]}"
    done
    binary=$(compile_for_macos)
    packaging/build --target aarch64-apple-darwin --binary "$binary" "${options[@]}"

    packaging/check --packages "$out" contents installers
}

step_workflows() {
    "$cross/conda/bin/actionlint"
}
