#!/usr/bin/env bash
# Checks for the programs that a task needs: `build` (the default), `go` (etcd's programs), `test`,
# `lint`, `clients` (libraries of other languages) or `browser`.
#
# rustup and Go download the right version of their compiler for this user. As root, apt installs
# missing packages. For everything else, the script prints the commands to run, and fails.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly task=${1:-build}
# Packages have Debian's names.
missing=() optional=() advice=()
readonly GCC=16 CLANG=22 NODE=26 JAVA=25 MAVEN=3.10

has() { type -P "$1" >/dev/null; }

# need PROGRAM [PACKAGE]
need() { has "$1" || missing+=("${2:-$1}"); }

any_exists() {
    local path
    for path; do [ ! -e "$path" ] || return 0; done
    return 1
}

# is_current OLDEST COMMAND...: whether the first version that the command prints is at least OLDEST.
is_current() {
    [[ $("${@:2}" 2>/dev/null) =~ [0-9]+(\.[0-9]+)* ]] &&
        printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet
}

has_rust() {
    has cargo && [[ $(rustc --version 2>/dev/null) =~ ^rustc\ 1\.([0-9]+) ]] && ((BASH_REMATCH[1] >= $1))
}

check_rust() {
    local minor
    minor=$(sed -n 's/^rust-version = "1\.\([0-9]*\).*/\1/p' Cargo.toml)
    RUSTUP_AUTO_INSTALL=0 has_rust "$minor" && return
    has rustup && rustup toolchain install --no-self-update && has_rust "$minor" && return
    need curl
    advice+=("Rust 1.$minor or later is missing. Install it for this user:"
        "  curl -sSf https://sh.rustup.rs | sh -s -- -y && . ~/.cargo/env")
}

check_go() {
    local version arch
    # From 1.21 on, Go downloads the version that a module needs, unless GOTOOLCHAIN is `local`.
    has go && go -C conformance/reference list -m go >/dev/null && return
    version=$(sed -n 's/^go //p' conformance/reference/go.mod)
    arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
    need curl
    advice+=("Go $version or later is missing, which builds etcd's programs. Install it for this user:"
        "  mkdir -p ~/sdk/go$version && curl -fL https://go.dev/dl/go$version.0.linux-$arch.tar.gz | tar -xz --strip-components=1 -C ~/sdk/go$version"
        "  export PATH=~/sdk/go$version/bin:\$PATH")
}

# bindgen loads libclang at build time, and needs clang's headers as well.
has_libclang() {
    [ -z "${LIBCLANG_PATH:-}" ] || return 0
    any_exists /usr/{lib,lib64,lib/*,lib/llvm-*/lib}/libclang{,-[0-9]*}.so* &&
        any_exists /usr/{lib,lib64,lib/llvm-*/lib}/clang/*/include/stddef.h
}

readonly TOOLCHAIN="  scripts/toolchain.sh ~/sdk/toolchain && export PATH=~/sdk/toolchain/bin:\$PATH"

check_cxx() {
    has c++ || return 0
    # shellcheck disable=SC2086 # CXX may have several words, as in `ccache g++`
    ${CXX:-c++} -std=c++23 -fsyntax-only -x c++ - 2>/dev/null <<<"#if __GNUC__ < $GCC && __clang_major__ < $CLANG
#error
#endif" && return
    advice+=("${CXX:-c++} is older than GCC $GCC and Clang $CLANG. Name a newer one in CXX, or install GCC $GCC for this user with micromamba:"
        "$TOOLCHAIN")
}

check_compilers() {
    check_rust
    need make
    need c++ g++
    check_cxx
    has_libclang || missing+=(libclang-dev)
    # Without clang the first build takes two minutes longer.
    scripts/clang.sh >/dev/null || optional+=("clang-$CLANG")
}

check_python() {
    local version
    version=$(<.python-version)
    if is_current "$version" python3 --version; then
        python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    else
        advice+=("Python $version or later is missing. Install it for this user with micromamba:" "$TOOLCHAIN")
    fi
}

check_node() {
    { is_current $NODE node --version && has npm; } ||
        advice+=("Node.js $NODE or later is missing, or its npm. Install them from https://nodejs.org/en/download")
}

check_java() {
    is_current $JAVA javac --version ||
        advice+=("The JDK of Java $JAVA or later is missing. Install it from https://adoptium.net")
    is_current $MAVEN mvn --batch-mode --version ||
        advice+=("Maven $MAVEN or later is missing. Install it from https://maven.apache.org")
}

# Debian's libclang-dev is an older version, and only for distributions that lack ours.
choose_libclang() {
    if apt-cache show "libclang-$CLANG-dev" >/dev/null 2>&1; then
        missing=("${missing[@]/#libclang-dev/libclang-$CLANG-dev}")
    fi
}

install() {
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
}

# install_command PACKAGE...: prints the command for this distribution, with its names of the packages.
install_command() {
    local sudo='sudo ' command package
    local -A names=()
    [ "$(id -u)" != 0 ] || sudo=
    if has apt-get; then
        command="${sudo}apt-get update && ${sudo}apt-get install"
    elif has dnf; then
        command="${sudo}dnf install"
        names=([g++]=gcc-c++ [libclang-dev]=clang-devel [procps]=util-linux [python3-venv]=python3
            [shellcheck]=ShellCheck [postgresql]=postgresql-server)
    elif has zypper; then
        command="${sudo}zypper install"
        names=([g++]=gcc-c++ [libclang-dev]=clang-devel [procps]=util-linux [python3-venv]=python3
            [shellcheck]=ShellCheck [postgresql]=postgresql-server [protobuf-compiler]=protobuf-devel)
    elif has pacman; then
        command="${sudo}pacman -S --needed"
        names=([g++]=gcc [libclang-dev]=clang [procps]=util-linux [python3]=python [python3-venv]=python
            [protobuf-compiler]=protobuf)
    else
        command="their names in Debian are:"
    fi
    for package; do echo "${names[$package]:-$package}"; done | LC_ALL=C sort -u | xargs echo "$command"
}

[ "$task" = go ] || check_compilers
case $task in
build) ;;
go) check_go ;;
test)
    check_go
    for program in curl git gzip openssl python3; do need $program; done
    need strip binutils
    need kill procps
    # Without these, some tests are skipped.
    has valgrind || optional+=(valgrind)
    has mkfs.ext4 || optional+=(e2fsprogs)
    has mkfs.btrfs || optional+=(btrfs-progs)
    has qemu-x86_64 || optional+=(qemu-user)
    ;;
lint)
    check_go
    need shellcheck
    check_node
    check_python
    ;;
clients)
    check_go
    check_java
    check_node
    check_python
    any_exists /usr/lib/postgresql/*/bin/initdb || missing+=(postgresql)
    need protoc protobuf-compiler
    ;;
browser)
    check_node
    for program in chromium nginx; do PATH=$PATH:/usr/sbin need $program; done
    ;;
*) echo "usage: scripts/deps.sh [build|go|test|lint|clients|browser]" >&2 && exit 2 ;;
esac

if [ ${#advice[@]} = 0 ] && has apt-get && [ "$(id -u)" = 0 ]; then
    # One unreachable source is an error, but the others may have the packages.
    [ $((${#optional[@]} + ${#missing[@]})) = 0 ] || apt-get update -qq || true
    # One at a time, so that a package which this distribution lacks doesn't hold up the others.
    for package in "${optional[@]}"; do
        install --no-install-recommends "$package" 2>/dev/null ||
            echo "continuing without $package: the installation failed"
    done
    if [ ${#missing[@]} -gt 0 ]; then
        choose_libclang
        echo "installing: ${missing[*]}"
        install "${missing[@]}"
        # The distribution's compiler may be too old.
        [ "$task" = go ] || check_cxx
    fi
elif [ ${#missing[@]} -gt 0 ]; then
    choose_libclang
    advice=("Packages are missing. Install them:" "  $(install_command "${missing[@]}")" "${advice[@]}")
fi
if [ ${#advice[@]} -gt 0 ]; then
    printf '%s\n' "${advice[@]}" "Then run this again." >&2
    exit 1
fi
