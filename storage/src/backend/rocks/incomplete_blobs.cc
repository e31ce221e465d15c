// The listener of incomplete_blobs.rs. RocksDB's C interface has no events for blob files.

#include <cstdio>
#include <memory>
#include <string>

#include "rocksdb/listener.h"
#include "rocksdb/options.h"

// As defined in RocksDB's db/c.cc.
struct rocksdb_options_t {
  rocksdb::Options rep;
};

namespace {

class AbandonedBlobDeleter final : public rocksdb::EventListener {
 public:
  void OnBlobFileCreationStarted(const rocksdb::BlobFileCreationBriefInfo& info) override { open_path_ = info.file_path; }

  // After an error the whole job fails, so the store never refers to the file. `info.file_path` is
  // of no use: it names the job's newest file, which may be a table.
  void OnBlobFileCreated(const rocksdb::BlobFileCreationInfo& info) override {
    if (!info.status.ok()) {
      std::remove(open_path_.c_str());
    }
    open_path_.clear();
  }

 private:
  // A thread writes one blob file at a time, from its beginning to its end.
  static inline thread_local std::string open_path_;
};

}  // namespace

extern "C" void sternpost_delete_abandoned_blobs(rocksdb_options_t* options) { options->rep.listeners.push_back(std::make_shared<AbandonedBlobDeleter>()); }
