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
