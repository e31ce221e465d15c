// A rate limiter that leaves all decisions to disk_rate.rs. RocksDB's C interface has only limiters
// with a fixed rate.

#include <algorithm>
#include <cstdint>
#include <memory>

#include "rocksdb/rate_limiter.h"

using rocksdb::Env;
using rocksdb::RateLimiter;

// As defined in RocksDB's db/c.cc.
struct rocksdb_ratelimiter_t {
  std::shared_ptr<RateLimiter> rep;
};

namespace {

using Wait = void (*)(const void* state, bool is_flush, size_t bytes);
using Release = void (*)(const void* state);

class DiskRate final : public RateLimiter {
 public:
  DiskRate(const void* state, Wait wait, Release release, size_t piece) : RateLimiter(Mode::kAllIo), state_(state), wait_(wait), release_(release), piece_(piece) {}
  ~DiskRate() override { release_(state_); }

  // Waits until a job may transfer some of these bytes, and returns how many. Flushes have a high
  // priority and compactions a low one, unless writes are waiting for them.
  size_t RequestToken(size_t bytes, size_t, Env::IOPriority priority, rocksdb::Statistics*, OpType) override {
    if (priority != Env::IO_HIGH && priority != Env::IO_LOW) {
      return bytes;
    }
    bytes = std::min(bytes, piece_);
    wait_(state_, priority == Env::IO_HIGH, bytes);
    return bytes;
  }

  int64_t GetSingleBurstBytes() const override { return piece_; }
  // RocksDB asks only once, for the rate at which it first admits writes when it slows them down.
  int64_t GetBytesPerSecond() const override { return 64 << 20; }
  void SetBytesPerSecond(int64_t) override {}
  int64_t GetTotalBytesThrough(Env::IOPriority) const override { return 0; }
  int64_t GetTotalRequests(Env::IOPriority) const override { return 0; }

 private:
  const void* const state_;
  const Wait wait_;
  const Release release_;
  const size_t piece_;
};

}  // namespace

extern "C" rocksdb_ratelimiter_t* sternpost_disk_rate_create(const void* state, Wait wait, Release release, size_t piece) {
  return new rocksdb_ratelimiter_t{std::make_shared<DiskRate>(state, wait, release, piece)};
}
