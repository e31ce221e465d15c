#!/usr/bin/env bash
# toolchain.sh PREFIX: installs GCC and Python from conda-forge, for distributions whose own are
# older. Put PREFIX/bin first on the PATH. The compilers use the system's glibc, so a binary from
# Debian 12 still starts on RHEL 9.
set -euo pipefail
prefix=$(realpath -m "${1:?usage: scripts/toolchain.sh PREFIX}")
cd "$(dirname "$0")/.."
readonly GCC=16

arch=$(uname -m)
micromamba create -y -q -p "$prefix/conda" -c conda-forge \
    "gxx_impl_linux-${arch#x86_}=$GCC" "python=$(<.python-version)" >/dev/null

# wrap NAME PROGRAM [FLAG]: conda's other programs, such as openssl, must not hide the system's.
wrap() {
    printf '#!/usr/bin/env bash\nexec %q %s "$@"\n' "$prefix/conda/bin/$2" "${3:-}" >"$prefix/bin/$1"
    chmod +x "$prefix/bin/$1"
}

mkdir -p "$prefix/bin"
for name in cc gcc; do wrap $name "$arch-conda-linux-gnu-gcc" --sysroot=/; done
for name in c++ g++; do wrap $name "$arch-conda-linux-gnu-g++" --sysroot=/; done
wrap python3 python3
# Otherwise every binary looks for its libraries in PREFIX, also on other machines.
sed -i 's/%{!static:-rpath [^}]*}//' "$("$prefix/bin/cc" -print-file-name=specs)"
