# shellcheck shell=bash
# The functions that dist.sh and deb.sh share. They run in the top directory of the sources.

# use_binary BINARY: selects the server to pack, which may be for another architecture. Sets `arch`,
# and makes scripts/version.sh name the commit of that server.
use_binary() {
    server=$1 tools='' emulator=()
    case $(LC_ALL=C readelf --file-header "$server") in
    *X86-64*) arch=x86_64 ;;
    *AArch64*) arch=aarch64 ;;
    *) echo "$server is not a program for Linux on x86-64 or arm64" >&2 && exit 1 ;;
    esac
    if [ "$arch" != "$(uname -m)" ]; then
        tools=$arch-linux-gnu- emulator=("qemu-$arch" -L "/usr/$arch-linux-gnu")
    fi
    if [ "$(reported 'Sternpost Version')" != "$(scripts/version.sh crate)" ]; then
        echo "$server has another version than these sources: build it again" >&2
        exit 1
    fi
    STERNPOST_GIT_SHA=$(reported 'Git SHA' | sed '/Not provided/d')
    export STERNPOST_GIT_SHA
}

run_server() {
    "${emulator[@]}" "$server" "$@"
}

# reported NAME: a line of the server's `--version`.
reported() {
    run_server --version | sed -n "s/^$1: //p"
}

# newest_needed NAME: the newest version of a system library's symbols that the server uses, such as
# 2.34 for GLIBC.
newest_needed() {
    readelf --wide --version-info "$server" | grep -oE "\b$1_[0-9.]+" | cut -d_ -f2 | sort -V | tail -n 1
}

# install_files PREFIX: installs the programs, manual pages, docs and licences.
install_files() {
    local man=$1/share/man/man1 doc=$1/share/doc/sternpost name
    umask 022
    mkdir -p "$1/bin" "$doc"
    # Backtraces and CPU profiles take their function names from the symbol table.
    "${tools}strip" --strip-debug -o "$1/bin/sternpost" "$server"
    run_server write-man-pages "$man"
    gzip --best --no-name "$man"/*.1
    for name in etcd etcdutl; do
        ln -s sternpost "$1/bin/$name"
        ln -s sternpost.1.gz "$man/$name.1.gz"
    done
    cp -r ./*.md docs "$doc"
    cp LICENSE "$doc/copyright"
    scripts/notices.py "$arch-unknown-linux-gnu" >"$doc/THIRD-PARTY-NOTICES"
    chmod -R u=rwX,go=rX "$1"
}
