// Changes the rate of a limiter, which RocksDB's C interface can't do.

#include <cstdint>
#include <memory>

#include "rocksdb/rate_limiter.h"

// As defined in RocksDB's db/c.cc.
struct rocksdb_ratelimiter_t {
  std::shared_ptr<rocksdb::RateLimiter> rep;
};

// Returns the previous rate.
extern "C" int64_t sternpost_swap_rate(rocksdb_ratelimiter_t* limiter, int64_t bytes_per_sec) {
  const int64_t previous = limiter->rep->GetBytesPerSecond();
  limiter->rep->SetBytesPerSecond(bytes_per_sec);
  return previous;
}
