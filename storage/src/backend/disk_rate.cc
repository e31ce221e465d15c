// The rate limiter of disk_rate.rs. RocksDB's C interface can neither change a rate nor give reads
// and flushes separate limits.

#include <algorithm>
#include <atomic>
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

// The limits are refilled in small increments, so that no job occupies the disk for long.
constexpr int64_t kRefillMicros = 10'000;

class DiskRate final : public RateLimiter {
 public:
  DiskRate(int64_t read_rate, int64_t flush_rate) : RateLimiter(Mode::kAllIo), reads_(Limit(read_rate)), writes_(Limit(read_rate)), flushes_(Limit(flush_rate)) {}

  // Waits until a job may transfer some of these bytes, and returns how many.
  size_t RequestToken(size_t bytes, size_t alignment, Env::IOPriority priority, rocksdb::Statistics* stats, OpType type) override {
    if (type == OpType::kRead) {
      return reads_->RequestToken(bytes, alignment, priority, stats, type);
    }
    // Compactions have this priority. RocksDB doesn't limit their reads of blob files.
    if (priority == Env::IO_LOW) {
      return writes_->RequestToken(bytes, alignment, priority, stats, type);
    }
    // Flushes have this priority, unless writes were already waiting when the flush began.
    if (priority != Env::IO_HIGH) {
      return bytes;
    }
    const int64_t piece = std::min<int64_t>(bytes, flushes_->GetSingleBurstBytes());
    if (credit < piece) {
      return flushes_->RequestToken(piece, alignment, priority, stats, type);
    }
    credit -= piece;
    return piece;
  }

  // The rest of the interface refers to compactions.
  void Request(int64_t bytes, Env::IOPriority priority, rocksdb::Statistics* stats) override { reads_->Request(bytes, priority, stats); }
  void SetBytesPerSecond(int64_t rate) override {
    reads_->SetBytesPerSecond(rate);
    writes_->SetBytesPerSecond(rate);
  }
  int64_t GetBytesPerSecond() const override { return reads_->GetBytesPerSecond(); }
  int64_t GetSingleBurstBytes() const override { return reads_->GetSingleBurstBytes(); }
  int64_t GetTotalBytesThrough(Env::IOPriority priority) const override { return reads_->GetTotalBytesThrough(priority); }
  int64_t GetTotalRequests(Env::IOPriority priority) const override { return reads_->GetTotalRequests(priority); }

  // Bytes that flushes may write in addition to their rate.
  std::atomic<int64_t> credit{0};

 private:
  static RateLimiter* Limit(int64_t rate) { return rocksdb::NewGenericRateLimiter(rate, kRefillMicros, 10, Mode::kAllIo); }

  const std::unique_ptr<RateLimiter> reads_;
  const std::unique_ptr<RateLimiter> writes_;
  const std::unique_ptr<RateLimiter> flushes_;
};

DiskRate& Of(rocksdb_ratelimiter_t* limiter) { return static_cast<DiskRate&>(*limiter->rep); }

}  // namespace

extern "C" rocksdb_ratelimiter_t* sternpost_disk_rate_create(int64_t read_rate, int64_t flush_rate) {
  return new rocksdb_ratelimiter_t{std::make_shared<DiskRate>(read_rate, flush_rate)};
}

// Returns the previous rate.
extern "C" int64_t sternpost_swap_read_rate(rocksdb_ratelimiter_t* limiter, int64_t rate) {
  const int64_t previous = Of(limiter).GetBytesPerSecond();
  Of(limiter).SetBytesPerSecond(rate);
  return previous;
}

// Returns the previous credit.
extern "C" int64_t sternpost_swap_flush_credit(rocksdb_ratelimiter_t* limiter, int64_t bytes) { return Of(limiter).credit.exchange(bytes); }

extern "C" void sternpost_add_flush_credit(rocksdb_ratelimiter_t* limiter, int64_t bytes) { Of(limiter).credit += bytes; }
