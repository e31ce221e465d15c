use super::*;
use crate::memory::MemoryBudget;
use tokio::time::timeout;

/// Simulates a response of `bytes` bytes that the client doesn't read.
async fn unsent_response(pool: &ReadPool, class: ReadClass, bytes: u64) -> ResponseReservation {
    let read = move || ((), bytes);
    let memory = ConnectionMemory::default();
    let read = pool.run_reserved(&memory, class, bytes, read);
    read.await.unwrap().1
}

fn free(budget: &ResponseBudget) -> usize {
    budget.free.available_permits()
}

#[tokio::test]
async fn result_is_charged_until_its_reservation_is_dropped() {
    let pool = ReadPool::new();
    let all = free(&pool.long);
    let actual = 10 * UNIT_BYTES;
    for estimate in [UNIT_BYTES, 100 * UNIT_BYTES] {
        let (account, read) = (ConnectionMemory::default(), move || ((), actual));
        let read = pool.run_reserved(&account, ReadClass::Long, estimate, read);
        let ((), held) = read.await.unwrap();
        assert_eq!(free(&pool.long), all - 10, "estimated at {estimate}");
        drop(held);
        assert_eq!(free(&pool.long), all);
    }
    // A response that is larger than the whole budget is allowed. The next read waits, but not
    // forever.
    let begun = Instant::now();
    let held = unsent_response(&pool, ReadClass::Long, 2 * LONG_BYTES_MAX).await;
    assert_eq!(free(&pool.long), 0);
    unsent_response(&pool, ReadClass::Long, UNIT_BYTES).await;
    assert!(begun.elapsed() >= SLOW_CLIENT_AFTER);
    drop(held);
    assert_eq!(free(&pool.long), all);
}

/// If a client doesn't read its response, the response occupies the budget of its read class until
/// a timeout. If that timeout restarted for each waiting read, one client could delay all list
/// requests. That client could also delay a new leader, which has to read the leases.
#[tokio::test]
async fn stalled_client_does_not_block_other_reads() {
    let pool = ReadPool::new();
    let begun = Instant::now();
    let _held = unsent_response(&pool, ReadClass::Long, 300 << 20).await;
    for _ in 0..5 {
        unsent_response(&pool, ReadClass::Short, 1 << 20).await;
    }
    for class in [ReadClass::Hashes, ReadClass::Leases] {
        pool.run(class, || ()).await.unwrap();
    }
    assert!(
        begun.elapsed() < SLOW_CLIENT_AFTER,
        "other read classes must not wait for the unread response"
    );
    // Only the next long read has to wait for the unread response's reservation to be released.
    // Later reads don't wait.
    unsent_response(&pool, ReadClass::Long, 1 << 20).await;
    let begun = Instant::now();
    for _ in 0..5 {
        unsent_response(&pool, ReadClass::Long, 1 << 20).await;
    }
    assert!(begun.elapsed() < SLOW_CLIENT_AFTER);
}

#[tokio::test]
async fn long_reads_do_not_block_other_read_classes() {
    let pool = Arc::new(ReadPool::new());
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let wait = Arc::new(Mutex::new(wait));
    let long = (0..2 * pool.threads).map(|_| {
        let (pool, wait) = (pool.clone(), wait.clone());
        let read = move || wait.lock().recv().is_err();
        tokio::spawn(async move { pool.run(ReadClass::Long, read).await.unwrap() })
    });
    let long: Vec<_> = long.collect();
    while pool.classes[ReadClass::Long as usize].available_permits() > 0 {
        tokio::task::yield_now().await;
    }
    assert!(pool.is_saturated());
    for class in [ReadClass::Short, ReadClass::Hashes, ReadClass::Leases] {
        pool.run(class, || ()).await.unwrap();
    }
    drop(release);
    for read in long {
        read.await.unwrap();
    }
    assert!(!pool.is_saturated());
}

#[tokio::test]
async fn memory_held_for_slow_clients_is_bounded() {
    let pool = ReadPool::new();
    let account = MemoryBudget::with(LONG_BYTES_MAX).account();
    let mut unread = account.charge(2 * LONG_BYTES_MAX as usize);
    let _held = unsent_response(&pool, ReadClass::Long, LONG_BYTES_MAX).await;
    let one_more = pool.run_reserved(&account, ReadClass::Long, UNIT_BYTES, || ((), 0));
    let mut one_more = std::pin::pin!(one_more);
    assert!(timeout(2 * SLOW_CLIENT_AFTER, &mut one_more).await.is_err());
    unsent_response(&pool, ReadClass::Short, 1 << 20).await;
    unread.set(0);
    one_more.await.unwrap();
}
