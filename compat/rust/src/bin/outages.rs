//! The worker for rslock; compat/outages/worker.ts describes its interface.

use std::time::Duration;
use std::{env, io};

use rslock::LockManager;
use tokio::runtime::Runtime;

const TTL: Duration = Duration::from_secs(600);

fn main() -> io::Result<()> {
    let args: Vec<String> = env::args().collect();
    let login = args.get(4).map(|user| format!("{user}:{}@", args[5])).unwrap_or_default();
    let urls = args[3].split(',').map(|port| format!("redis://{login}127.0.0.1:{port}/3"));
    let manager = LockManager::new(urls.collect());
    let runtime = Runtime::new()?;
    let mut held = None;
    for request in io::stdin().lines() {
        let request = request?;
        if let Some(name) = request.strip_prefix("acquire ") {
            match runtime.block_on(manager.lock(name, TTL)) {
                Ok(lock) => held = Some(lock),
                Err(error) => {
                    println!("failed {request} {error}");
                    continue;
                }
            }
        } else if let Some(lock) = held.take() {
            runtime.block_on(manager.unlock(&lock));
        }
        println!("ok {request}");
    }
    Ok(())
}
