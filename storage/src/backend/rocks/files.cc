// The functions of files.rs. RocksDB's C interface doesn't list blob files, drops the errors of manual
// compactions, can't ingest into several families at once, and can't resume a database.

#include <algorithm>
#include <condition_variable>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <future>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "rocksdb/convenience.h"
#include "rocksdb/db.h"
#include "rocksdb/listener.h"

using rocksdb::Status;

// As defined in RocksDB's db/c.cc.
struct rocksdb_t {
  rocksdb::DB* rep;
};
struct rocksdb_column_family_handle_t {
  rocksdb::ColumnFamilyHandle* rep;
  bool immortal;
};
struct rocksdb_options_t {
  rocksdb::Options rep;
};

// As defined in files.rs.
struct Key {
  const char* data;
  size_t size;
};
struct Ingested {
  rocksdb_column_family_handle_t* family;
  Key path;
  bool has_tombstones;
};
struct Table {
  uint64_t bytes, rows, tombstones, key_cost, oldest_blob;
  bool is_in_last_level;
};
struct Blob {
  uint64_t number, bytes, garbage_bytes;
};

namespace {

// RocksDB's own recovery from a full disk waits for far more space than most jobs need.
class ManualRecovery final : public rocksdb::EventListener {
 public:
  // A failed compaction has changed nothing, and RocksDB repeats it after a second.
  void OnBackgroundError(rocksdb::BackgroundErrorReason reason, Status* error) override {
    if (reason == rocksdb::BackgroundErrorReason::kCompaction && error->IsNoSpace()) *error = Status::OK();
  }
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, Status error, bool* auto_recovery) override {
    if (error.IsNoSpace()) *auto_recovery = false;
  }
};

// Keeps ingestions apart from the commits of compactions. Another thread can commit a compaction, and
// the family then has two lists of files until the compaction's thread wakes up. An ingestion chooses
// its level by both, so it may read beyond the older list, or put new rows below old ones.
//
// No other thread may make a blocking write during an ingestion: that write could wait for a
// compaction, and the ingestion waits for the write. The store's only writer makes both.
class CommitLock final : public rocksdb::EventListener {
 public:
  static CommitLock& Of(const rocksdb::DB& db) {
    const auto listeners = db.GetDBOptions().listeners;
    const auto found = std::ranges::find_if(listeners, [](const auto& it) { return it->IsInstanceOf(kName); });
    return static_cast<CommitLock&>(**found);
  }

  void lock() {
    std::unique_lock guard(mutex_);
    changed_.wait(guard, [this] { return !is_taken_ || is_closing_; });
    is_taken_ = true;
  }
  void unlock() { Set(is_taken_, false); }

  const char* Name() const override { return kName; }
  void OnCompactionPreCommit(rocksdb::DB*, const rocksdb::CompactionJobInfo&) override { lock(); }
  void OnCompactionCompleted(rocksdb::DB*, const rocksdb::CompactionJobInfo&) override { unlock(); }
  // From now on, RocksDB doesn't report that a compaction has completed.
  void OnDBShutdownBegin(rocksdb::DB*) override { Set(is_closing_, true); }

 private:
  void Set(bool& flag, bool value) {
    const std::lock_guard guard(mutex_);
    flag = value;
    changed_.notify_all();
  }

  static constexpr char kName[] = "sternpost.CommitLock";
  std::mutex mutex_;
  std::condition_variable changed_;
  bool is_taken_ = false, is_closing_ = false;
};

// Returns null, or a text that the caller must free.
char* Error(const Status& status) { return status.ok() ? nullptr : strdup(status.ToString().c_str()); }

}  // namespace

extern "C" void sternpost_add_listeners(rocksdb_options_t* options) {
  options->rep.listeners.push_back(std::make_shared<ManualRecovery>());
  options->rep.listeners.push_back(std::make_shared<CommitLock>());
}

extern "C" char* sternpost_resume(rocksdb_t* db) {
  // If a job fails during the recovery, its flush stays queued, and so does one of all later flushes.
  db->rep->PauseBackgroundWork().PermitUncheckedError();
  db->rep->ContinueBackgroundWork().PermitUncheckedError();
  auto resumed = std::async(std::launch::async, [db] { return db->rep->Resume(); });
  // That also happens if the manifest fails just before a flush. Only a restart helps then.
  for (uint64_t flushes = 1; resumed.wait_for(std::chrono::seconds(20)) == std::future_status::timeout;) {
    db->rep->GetIntProperty(rocksdb::DB::Properties::kNumRunningFlushes, &flushes);
    if (flushes == 0) rocksdb::CancelAllBackgroundWork(db->rep);
  }
  const Status status = resumed.get();
  if (status.severity() > Status::Severity::kHardError || status.IsShutdownInProgress()) {
    return Error(Status::Aborted("the store must be reopened", status.ToString()));
  }
  return Error(status);
}

extern "C" char* sternpost_list_files(rocksdb_t* db, rocksdb_column_family_handle_t* family, void* files, void (*add_table)(void*, Table, Key, Key), void (*add_blob)(void*, Blob)) {
  rocksdb::ColumnFamilyMetaData meta;
  db->rep->GetColumnFamilyMetaData(family->rep, &meta);
  // The metadata has the row counts of only a sample of the tables.
  rocksdb::TablePropertiesCollection properties;
  const Status status = db->rep->GetPropertiesOfAllTables(family->rep, &properties);
  for (const auto& level : meta.levels) {
    for (const auto& file : level.files) {
      // If a compaction has replaced the table meanwhile, its range may still have tombstones.
      Table table{file.size, 1, 1, 0, file.oldest_blob_file_number, &level == &meta.levels.back()};
      if (const auto found = properties.find(file.directory + "/" + file.relative_filename); found != properties.end()) {
        table.rows = found->second->num_entries;
        table.tombstones = found->second->num_deletions;
        const auto& ours = found->second->user_collected_properties;
        if (const auto cost = ours.find("sternpost.key-cost"); cost != ours.end()) table.key_cost = strtoull(cost->second.c_str(), nullptr, 10);
      }
      add_table(files, table, {file.smallestkey.data(), file.smallestkey.size()}, {file.largestkey.data(), file.largestkey.size()});
    }
  }
  for (const auto& file : meta.blob_files) {
    add_blob(files, {file.blob_file_number, file.total_blob_bytes, file.garbage_blob_bytes});
  }
  return Error(status);
}

// The files of a family must be adjacent.
extern "C" char* sternpost_ingest(rocksdb_t* db, const Ingested* files, size_t count) {
  std::vector<rocksdb::IngestExternalFileArg> families;
  std::vector<rocksdb::ColumnFamilyHandle*> with_tombstones;
  for (const Ingested* file = files; file != files + count; file++) {
    if (families.empty() || families.back().column_family != file->family->rep) {
      families.emplace_back().column_family = file->family->rep;
      families.back().options.move_files = true;
      if (file->has_tombstones) with_tombstones.push_back(file->family->rep);
    }
    families.back().external_files.emplace_back(file->path.data, file->path.size);
  }
  const std::lock_guard between_commits(CommitLock::Of(*db->rep));
  Status status = db->rep->IngestExternalFiles(families);
  // RocksDB falls back to copying for only some of the errors of file systems without hard links.
  if (status.IsIOError() && status.ToString().find("while link file") != std::string::npos) {
    for (auto& family : families) family.options.move_files = false;
    status = db->rep->IngestExternalFiles(families);
  }
  // Unlike a flushed file, an ingested one isn't compacted for its tombstones, which slow scans down.
  for (auto* family : with_tombstones) {
    if (status.ok()) db->rep->SuggestCompactRange(family, nullptr, nullptr).PermitUncheckedError();
  }
  return Error(status);
}

extern "C" char* sternpost_compact(rocksdb_t* db, rocksdb_column_family_handle_t* family, Key first, Key last, bool rewrites_last_level, double oldest_blobs) {
  rocksdb::CompactRangeOptions options;
  options.exclusive_manual_compaction = false;
  // Otherwise it would wait for the flushed files to be merged, which may be its own purpose.
  options.allow_write_stall = true;
  options.bottommost_level_compaction = rewrites_last_level ? rocksdb::BottommostLevelCompaction::kForceOptimized : rocksdb::BottommostLevelCompaction::kSkip;
  if (oldest_blobs > 0) {
    options.blob_garbage_collection_policy = rocksdb::BlobGarbageCollectionPolicy::kForce;
    options.blob_garbage_collection_age_cutoff = oldest_blobs;
  }
  const rocksdb::Slice begin(first.data, first.size), end(last.data, last.size);
  const Status status = db->rep->CompactRange(options, family->rep, &begin, &end);
  return status.IsManualCompactionPaused() ? nullptr : Error(status);
}
