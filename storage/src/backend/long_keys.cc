// The function of long_keys.rs. RocksDB's C interface can't change where blocks end, and can't add
// properties to tables.

#include <cstdint>
#include <memory>
#include <string>

#include "rocksdb/flush_block_policy.h"
#include "rocksdb/options.h"
#include "rocksdb/table.h"
#include "rocksdb/table_properties.h"

using namespace rocksdb;

// As defined in RocksDB's db/c.cc.
struct rocksdb_options_t {
  Options rep;
};

namespace {

using Cost = uint64_t (*)(size_t key_bytes);

// The index separates two blocks by the common prefix of their adjacent keys. A block goes on until its
// rows are this many times as long as that prefix.
constexpr size_t kRowsPerSeparator = 16;

class ShortIndex final : public FlushBlockPolicy {
 public:
  ShortIndex(FlushBlockPolicy* by_size, Cost cost) : by_size_(by_size), cost_(cost) {}

  bool Update(const Slice& key, const Slice& value) override {
    const bool ends = by_size_->Update(key, value) && kRowsPerSeparator * key.difference_offset(long_key_) <= row_bytes_;
    row_bytes_ = (ends ? 0 : row_bytes_) + key.size() + value.size();
    long_key_.clear();
    if (cost_(key.size()) > 0) long_key_.append(key.data(), key.size());
    return ends;
  }

 private:
  const std::unique_ptr<FlushBlockPolicy> by_size_;
  const Cost cost_;
  // The previous key, if it is long.
  std::string long_key_;
  size_t row_bytes_ = 0;
};

class ShortIndexFactory final : public FlushBlockBySizePolicyFactory {
 public:
  explicit ShortIndexFactory(Cost cost) : cost_(cost) {}

  FlushBlockPolicy* NewFlushBlockPolicy(const BlockBasedTableOptions& options, const BlockBuilder& block) const override {
    return new ShortIndex(FlushBlockBySizePolicyFactory::NewFlushBlockPolicy(options, block), cost_);
  }

 private:
  const Cost cost_;
};

class KeyCost final : public TablePropertiesCollector {
 public:
  explicit KeyCost(Cost cost) : cost_(cost) {}

  Status AddUserKey(const Slice& key, const Slice&, EntryType, SequenceNumber, uint64_t) override {
    sum_ += cost_(key.size());
    return Status::OK();
  }
  // files.cc reads the property.
  Status Finish(UserCollectedProperties* properties) override {
    if (sum_ > 0) properties->emplace("sternpost.key-cost", std::to_string(sum_));
    return Status::OK();
  }
  UserCollectedProperties GetReadableProperties() const override { return {}; }
  const char* Name() const override { return "KeyCost"; }

 private:
  const Cost cost_;
  uint64_t sum_ = 0;
};

class KeyCostFactory final : public TablePropertiesCollectorFactory {
 public:
  explicit KeyCostFactory(Cost cost) : cost_(cost) {}

  TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new KeyCost(cost_); }
  const char* Name() const override { return "KeyCost"; }

 private:
  const Cost cost_;
};

}  // namespace

extern "C" void sternpost_expect_long_keys(rocksdb_options_t* options, Cost cost) {
  options->rep.table_factory->GetOptions<BlockBasedTableOptions>()->flush_block_policy_factory = std::make_shared<ShortIndexFactory>(cost);
  options->rep.table_properties_collector_factories.push_back(std::make_shared<KeyCostFactory>(cost));
}
