use super::*;
use parking_lot::Mutex;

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
    while pool.classes[ReadClass::Long as usize].used() < pool.threads as u64 {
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

#[test]
fn the_memory_limit_bounds_the_reads_of_many_cores() {
    let pool = ReadPool {
        threads: 32,
        ..ReadPool::new()
    };
    for (limit_mib, reads) in [(256, 4), (8192, 32), (128, 2)] {
        pool.fit_into(limit_mib << 20);
        let queue = &pool.classes[ReadClass::Long as usize];
        let running = Vec::from_iter(std::iter::from_fn(|| queue.try_enter(1)));
        assert_eq!(running.len(), reads);
    }
}

#[tokio::test]
async fn a_client_waits_in_proportion_to_its_keys_and_returned_bytes() {
    let [heavy, light, other] = [1, 2, 3].map(Flow::of_client);
    // Either way, the heavy client has used up a round, which is worth 32 calls.
    for (keys, bytes) in [(32 * CALL_COST / ROW_COST, 0), (0, 32 * CALL_COST)] {
        let pool = ReadPool {
            threads: 1,
            classes: [(); 6].map(|()| FairQueue::new(Window::fixed(1))),
        };
        let queue = &pool.classes[ReadClass::Long as usize];
        let (thread, _spare) = (queue.try_enter(1), queue.enter(other, 1, 0).await);
        let order = Arc::new(Mutex::new(Vec::new()));
        let work = [(heavy, keys); 2].into_iter().chain([(light, 0); 80]);
        let mut reads = futures_util::future::join_all(work.map(|work| {
            let order = order.clone();
            pool.run_for(work, ReadClass::Long, move || order.lock().push(work.0))
        }));
        assert!(futures_util::poll!(&mut reads).is_pending());
        pool.charge(heavy, ReadClass::Long, bytes as usize);
        drop(thread);
        reads.await;
        let second = order.lock().iter().rposition(|flow| *flow == heavy);
        assert!(matches!(second, Some(32..=34)), "{keys} keys: {second:?}");
    }
}
