// The function of checksums.rs. RocksDB's C interface verifies only a whole open database.

#include <cstring>

#include "rocksdb/cache.h"
#include "rocksdb/convenience.h"
#include "rocksdb/filter_policy.h"
#include "rocksdb/table.h"

using rocksdb::Status;

// Returns null, or a text that the caller must free.
extern "C" char* sternpost_verify_table(const char* path) {
  // RocksDB verifies the partitions of a filter only when it loads them into a cache.
  rocksdb::BlockBasedTableOptions table;
  table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(/*bits_per_key=*/10));
  table.metadata_cache_options.partition_pinning = rocksdb::PinningTier::kAll;
  table.block_cache = rocksdb::NewLRUCache(/*capacity=*/1 << 20, /*num_shard_bits=*/0);
  rocksdb::Options options;
  options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  Status status = rocksdb::VerifySstFileChecksum(options, rocksdb::EnvOptions(), path);
  if (status.ok()) return nullptr;
  // A damaged footer can look like an unsupported format.
  if (!status.IsIOError() && !status.IsCorruption()) status = Status::Corruption(status.ToString());
  return strdup(status.ToString().c_str());
}
