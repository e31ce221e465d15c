#!/usr/bin/env bash
# Compiles RocksDB and jemalloc five times as fast as the build scripts of their crates. Sources and
# settings are the same, but they are combined into a few large files, so that the compiler reads
# the headers only a few times (docs/adr/0009). `.cargo/libraries.toml` tells cargo where the
# results are. On unsupported systems, or with unknown versions, the script removes that file, and
# cargo compiles both libraries.
#
# With CROSS_ARCH=aarch64, the script cross-compiles both libraries without optimisation, prints
# their directory, and leaves cargo's settings alone. WHOLE=1 does the same for this machine, and
# includes the unused parts of RocksDB.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${STERNPOST_LIBRARIES:?run this with: make deps}"

# The versions that are known to compile this way.
ROCKSDB='librocksdb-sys-0.19.0+11.8.1'
JEMALLOC='tikv-jemalloc-sys-0.8.0+5.4.0-1-g27ab18cd0c6e61b78bd38b900d106509f257fd72'
PARTS=6
SETTINGS=.cargo/libraries.toml

# Unused parts: other kinds of databases on top of RocksDB, and its tools. Code that needs one of
# them fails to link.
LEFT_OUT='db/repair|db/db_impl/db_impl_follower|table/sst_file_(dumper|reader)|tools/.*|test_util/transaction_test_util'
LEFT_OUT+='|utilities/(backup|blob_db|cassandra|convenience|leveldb_options|memory|option_change_migration|options)/.*'
LEFT_OUT+='|utilities/(persistent_cache|secondary_index|simulator_cache|sorted_run_builder)/.*'
LEFT_OUT+='|utilities/(cache_dump_load.*|env_mirror|fault_injection.*|types_util)'
LEFT_OUT+='|utilities/transactions/(lock|optimistic|pessimistic|transaction|write)_?.*'

ordinary_way() {
    [ -z "${CROSS_ARCH:-}" ] || { echo "RocksDB and jemalloc can't be cross-compiled: $1" >&2 && exit 1; }
    [ -z "${WHOLE:-}" ] || exit 0
    rm -f "$SETTINGS"
    echo "RocksDB and jemalloc are compiled by cargo, which takes about 15 minutes on two cores: $1"
    exit 0
}

# The directory with the sources of a crate.
sources() {
    sed -n "s|.*\"manifest_path\":\"\([^\"]*/$1-[0-9][^\"]*\)/Cargo.toml\".*|\1|p" <<<"$metadata" | head -n 1
}

arch=${CROSS_ARCH:-$(uname -m)}
case "$(uname -s) $arch" in
'Linux x86_64')
    processor=("-march=$(sed -n 's/^rustflags = .*-Ctarget-cpu=\([^"]*\)".*/\1/p' .cargo/config.toml)")
    configure=()
    ;;
'Linux aarch64')
    # RocksDB checks at run time whether the processor has these extensions.
    processor=(-march=armv8-a+crc+crypto)
    # jemalloc fails on a kernel with larger pages than it was built for. The largest are 64 KiB.
    configure=(--with-lg-page=16)
    ;;
*) ordinary_way "the fast build supports only Linux on x86-64 and arm64" ;;
esac
metadata=$(cargo metadata --format-version 1 --locked --filter-platform "$arch-unknown-linux-gnu" | tr ',' '\n')
rocksdb=$(sources librocksdb-sys)
jemalloc=$(sources tikv-jemalloc-sys)
for found in "$rocksdb:$ROCKSDB" "$jemalloc:$JEMALLOC"; do
    [ "$(basename "${found%:*}")" = "${found#*:}" ] || ordinary_way "scripts/libraries.sh supports only ${found#*:}"
done

# The same flags as in the crates' build scripts.
common=(-ffunction-sections -fdata-sections -fPIC -w)
flags=(-O2 "${common[@]}" "${processor[@]}" -std=c++20 -include cstdint
    -DNDEBUG=1 -DLZ4=1 -DZSTD=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
# Clang takes half as long as GCC.
compiler=${CXX:-$(scripts/clang.sh || echo c++)}
# On two cores, two parts save another quarter of the time, because less code is compiled twice.
# Each needs 1.2 GB of memory.
[[ $compiler == *clang* && $(nproc) -le 2 ]] && PARTS=2
c_flags=(-O3 "${common[@]}")
if [ -n "${CROSS_ARCH:-}" ]; then
    export CC=$arch-linux-gnu-gcc
    configure+=("--host=$arch-linux-gnu") flags+=(-O0) c_flags+=(-O0)
    if [[ $compiler == *clang* ]]; then flags+=("--target=$arch-linux-gnu"); else compiler=$arch-linux-gnu-g++; fi
fi

# Combines the sources into parts of about the same size, and prints the names of their files.
write_parts() {
    local names
    mapfile -t names < <(grep -vE "^(util/build_version|$LEFT_OUT)\.cc$" "$rocksdb/rocksdb_lib_sources.txt")
    (cd "$rocksdb/rocksdb" && stat -c '%s %n' "${names[@]}") | awk -v parts="$PARTS" -v work="$work" '
        { size[NR] = $1; name[NR] = $2; total += $1 }
        END { for (i = 1; i <= NR; i++) { print "#include \"" name[i] "\"" > (work "/" int(before * parts / total) ".cc"); before += size[i] } }'
    cp "$rocksdb/build_version.cc" "$work/version.cc"
    ls "$work"/*.cc
}

compile_rocksdb() {
    flags+=("-I$rocksdb/rocksdb/include" "-I$rocksdb/rocksdb" "-I$rocksdb" "-I$(sources lz4-sys)/liblz4/lib" "-I$(sources zstd-sys)/zstd/lib")
    export compiler work PARTS
    # shellcheck disable=SC2016 # expanded by the inner shell
    write_parts | xargs -P "$(nproc)" -I{} bash -c '
        source=$1 && shift
        "$compiler" "$@" -c "$source" -o "${source%.cc}.o" &&
            echo "  RocksDB: $(find "$work" -maxdepth 1 -name "*.o" | wc -l) of $((PARTS + 1)) parts"' _ {} "${flags[@]}" || return 1
    ar crs "$work/librocksdb.a" "$work"/*.o
}

# Combines all sources into one file. Then internal names need no prefix, for which make would
# compile each file twice more.
compile_jemalloc() {
    local build=$work/jemalloc configured
    cp -r "$jemalloc/jemalloc" "$build" && cp -r "$jemalloc/configure/." "$build/" && cd "$build" || return 1
    sh ./configure "${configure[@]}" "--with-version=${JEMALLOC#*+}" --disable-cxx --enable-doc=no --enable-shared=no --disable-stats \
        --with-malloc-conf=background_thread:true --with-private-namespace=_rjem_ >configure.out 2>&1 || { tail configure.out; return 1; }
    read -ra configured < <(sed -n 's/^CONFIGURE_CFLAGS := //p' Makefile | sed 's/ -g3//')
    find src -name '*.c' ! -name zone.c | sort | sed 's/.*/#include "&"/' >all.c
    "${CC:-cc}" "${configured[@]}" "${c_flags[@]}" -DPIC -D_GNU_SOURCE -D_REENTRANT -DJEMALLOC_NO_PRIVATE_NAMESPACE -Iinclude -I. -c all.c -o all.o || return 1
    ar crs "$work/libjemalloc.a" all.o
}

compile() {
    local work=$libraries.new jemalloc_job rocksdb_job
    rm -rf "$work" "$libraries" && mkdir -p "$work"
    echo "compiling RocksDB and jemalloc, once for this machine: two to four minutes on two cores"
    # By default, background jobs ignore Ctrl-C.
    (trap - INT && compile_jemalloc) &
    jemalloc_job=$!
    (trap - INT && compile_rocksdb) &
    rocksdb_job=$!
    until timeout --foreground 30 tail --pid="$rocksdb_job" -f /dev/null; do echo "  compiling for $SECONDS s"; done
    wait "$rocksdb_job" && wait "$jemalloc_job" || return 1
    rm -rf "$work"/*.o "$work"/*.cc "$work/jemalloc"
    mv "$work" "$libraries"
}

# Copies the library, and adds the parts that are left out. They never run, so they aren't optimised.
add_unused_parts() {
    local work=$libraries-whole.new
    rm -rf "$work" "$libraries-whole" && mkdir -p "$work"
    echo "compiling the unused parts of RocksDB, once for this machine"
    grep -E "^($LEFT_OUT)\.cc$" "$rocksdb/rocksdb_lib_sources.txt" | sed 's/.*/#include "&"/' >"$work/unused.cc"
    flags+=("-I$rocksdb/rocksdb/include" "-I$rocksdb/rocksdb" "-I$(sources lz4-sys)/liblz4/lib" "-I$(sources zstd-sys)/zstd/lib")
    "$compiler" "${flags[@]}" -O0 -c "$work/unused.cc" -o "$work/unused.o"
    cp "$libraries/librocksdb.a" "$work/"
    ar rs "$work/librocksdb.a" "$work/unused.o"
    rm "$work"/unused.*
    mv "$work" "$libraries-whole"
}

# Everything that determines the result.
recipe() {
    echo "$ROCKSDB $JEMALLOC $LEFT_OUT ${flags[*]} ${c_flags[*]} ${configure[*]}"
    declare -f write_parts compile_rocksdb compile_jemalloc
    "$compiler" --version
    "${CC:-cc}" --version
}

libraries=$STERNPOST_LIBRARIES/$arch-$(recipe | cksum | cut -d' ' -f1)
# The compilers inherit the lock, so those of a killed run can't write into the next run's files.
mkdir -p "$STERNPOST_LIBRARIES"
exec 9<"$STERNPOST_LIBRARIES"
flock --nonblock 9 || { echo "waiting for another build of RocksDB and jemalloc" >&2 && flock 9; }
[[ -s $libraries/librocksdb.a && -s $libraries/libjemalloc.a ]] || compile >&2 || ordinary_way "the fast build failed, see above"
if [ -n "${WHOLE:-}" ]; then
    [ -s "$libraries-whole/librocksdb.a" ] || add_unused_parts >&2
    libraries+=-whole
fi
if [ -n "${CROSS_ARCH:-}${WHOLE:-}" ]; then
    echo "$libraries"
    exit 0
fi
wanted=$(printf '# Written by scripts/libraries.sh.\n[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"\nJEMALLOC_OVERRIDE = "%s"' "$libraries" "$libraries/libjemalloc.a")
[ "$(cat "$libraries/cargo.toml" 2>/dev/null)" = "$wanted" ] || echo "$wanted" >"$libraries/cargo.toml"
# A link, so that the settings disappear with the libraries when the cache is cleared.
[ "$SETTINGS" -ef "$libraries/cargo.toml" ] || ln -sf "$libraries/cargo.toml" "$SETTINGS"
