#!/bin/sh
# Installs Tailwater from the files of a release. All is in functions, so that a download that
# breaks off runs nothing.
set -eu

usage() {
    cat <<'END'
Installs the program tailwater for this machine, after verifying its checksum.

Usage: install.sh [--prefix DIRECTORY] ADDRESS

  ADDRESS              the URL or the directory that has SHA256SUMS and the archives
  --prefix DIRECTORY   gets bin/tailwater, and share/ with man pages, completions and licences;
                       the default is ~/.local, and /usr/local for root
END
}

fail() {
    printf 'error: %s\n' "$1" >&2
    exit "${2:-1}"
}

has() { command -v "$1" >/dev/null 2>&1; }

# Prints the platforms whose binaries may run here, the best first.
list_platforms() {
    machine=$(uname -m)
    # Under Rosetta, a shell sees an Intel Mac.
    if [ "$(uname -s)" = Darwin ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then
        machine=arm64
    fi

    case $(uname -s)-$machine in
    Linux-x86_64 | Linux-amd64) platform=linux-x86_64 ;;
    Linux-aarch64 | Linux-arm64) platform=linux-aarch64 ;;
    Darwin-arm64) echo macos-aarch64 && return ;;
    *) fail "there is no build for $(uname -s) on $machine, only for Linux on x86-64 or ARM64 and macOS on ARM64" ;;
    esac
    if getconf GNU_LIBC_VERSION >/dev/null 2>&1; then echo "$platform"; fi
    echo "$platform-musl"
}

download() { # name
    case $address in
    http://* | https://*)
        if has curl; then
            curl --fail --silent --show-error --location --retry 3 --output "$work/$1" "$address/$1"
        elif has wget; then
            wget -q -O "$work/$1" "$address/$1"
        else
            fail "a download needs curl or wget"
        fi
        ;;
    *) cp -- "${address#file://}/$1" "$work/$1" ;;
    esac || fail "cannot get $address/$1"
}

verify() { # name, checksum
    if has sha256sum; then
        actual=$(sha256sum <"$work/$1")
    elif has shasum; then
        actual=$(shasum -a 256 <"$work/$1")
    else
        fail "the checksum needs sha256sum or shasum"
    fi
    [ "${actual%% *}" = "$2" ] || fail "$address/$1 does not have the checksum in SHA256SUMS; nothing was installed"
}

# Sets `tree` to the unpacked archive of a platform, or to nothing if there is none.
unpack() { # platform
    tree=""
    listed=$(tr -d '\r' <"$work/SHA256SUMS" |
        sed -n "s/^\([0-9a-f]\{64\}\) [ *]\(tailwater-[0-9][0-9A-Za-z.+-]*-$1\.tar\.gz\)\$/\1 \2/p")
    [ -n "$listed" ] || return 0
    [ "$(echo "$listed" | wc -l)" -eq 1 ] || fail "$address/SHA256SUMS lists several versions for $1; keep one"

    archive=${listed#* }
    download "$archive"
    verify "$archive" "${listed%% *}"
    tar -xzf "$work/$archive" -C "$work"
    tree=$work/${archive%.tar.gz}
}

# Unlike `cp -R`, this follows directories that are links, as /usr/local/share/man is on Arch.
copy_shared_files() (
    cd "$tree"
    find share -type f | while read -r file; do
        mkdir -p "$prefix/${file%/*}" || exit 1
        cp "$file" "$prefix/$file" || exit 1
    done
)

# Installs from `tree`, and returns 1 if its binary does not run here. The binary is tried in its
# final directory, because the temporary one may forbid programs. The rename spares a running one.
install_tree() {
    cp "$tree/bin/tailwater" "$staged" || fail "cannot write to $prefix/bin; choose a writable directory with --prefix"
    chmod 755 "$staged"
    version=$("$staged" --version 2>"$work/complaint") || return 1

    copy_shared_files || fail "cannot write to $prefix/share"
    mv -f "$staged" "$prefix/bin/tailwater" || fail "cannot replace $prefix/bin/tailwater"
}

report() {
    echo "Installed $version as $prefix/bin/tailwater."
    [ -z "$is_upgrade" ] || echo "Running servers and agents keep the old version until you restart them."
    found=$(command -v tailwater || true)
    if [ -z "$found" ]; then
        echo "Add its directory to your PATH: export PATH=\"$prefix/bin:\$PATH\""
    elif ! cmp -s "$found" "$prefix/bin/tailwater"; then
        echo "Your PATH finds $found first. To change that: export PATH=\"$prefix/bin:\$PATH\""
    else
        echo "Try it: tailwater demo"
    fi
}

parse_arguments() {
    address="" prefix=""
    while [ $# != 0 ]; do
        case $1 in
        --prefix)
            [ -n "${2:-}" ] || fail "--prefix needs a directory" 2
            prefix=$2
            shift
            ;;
        --prefix=?*) prefix=${1#*=} ;;
        -h | --help) usage && exit ;;
        -*) fail "unknown option $1; --help lists them" 2 ;;
        *)
            [ -z "$address" ] || fail "there are two addresses: $address and $1" 2
            address=${1%/}
            ;;
        esac
        shift
    done

    [ -n "$address" ] || fail "name the URL or the directory that has SHA256SUMS and the archives; see --help" 2
    if [ -z "$prefix" ]; then
        if [ "$(id -u)" = 0 ]; then prefix=/usr/local; else prefix=$HOME/.local; fi
    fi
    # Shells leave the tilde of --prefix=~/NAME as it is.
    case $prefix in
    /*) ;;
    \~ | \~/*) prefix=$HOME${prefix#?} ;;
    *) prefix=$PWD/$prefix ;;
    esac

    case $address in
    http://* | https://*) ;;
    *) [ -d "${address#file://}" ] || fail "$address is no directory, and a URL begins with https:// or http://" 2 ;;
    esac
}

main() {
    parse_arguments "$@"
    platforms=$(list_platforms)
    umask 022
    work=$(mktemp -d)
    staged=$prefix/bin/.tailwater.$$
    trap 'rm -rf "$work" "$staged"' EXIT
    trap 'exit 130' HUP INT TERM

    is_upgrade=""
    [ ! -e "$prefix/bin/tailwater" ] || is_upgrade=1

    download SHA256SUMS
    for platform in $platforms; do
        unpack "$platform"
        [ -n "$tree" ] || continue
        mkdir -p "$prefix/bin" || fail "cannot create $prefix/bin; choose a writable directory with --prefix"
        if install_tree; then
            report
            return
        fi
    done

    [ ! -e "$work/complaint" ] || fail "the binary does not run on this machine: $(cat "$work/complaint")"
    fail "$address/SHA256SUMS lists no archive for this machine ($(echo "$platforms" | xargs))"
}

main "$@"
