//! Runs lock libraries for Rust. The protocol is described in compat/adapters/lock-driver.ts.
//!
//! The first argument selects the library. With `--cluster`, rslock uses a Redis Cluster client.

mod recipe;
mod redlock;

use std::collections::HashMap;
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, io, thread};

use serde::Deserialize;
use serde_json::{Value, json};

const POLL: Duration = Duration::from_millis(10);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

trait Session: Send + Sync {
    /// Returns None if the lock is held. If `wait` is zero, it tries only once.
    fn acquire(&self, name: &str, ttl: Duration, wait: Duration) -> Result<Option<Arc<dyn Lock>>>;
}

trait Lock: Send + Sync {
    /// Returns false if the lock was lost.
    fn extend(&self, ttl: Duration) -> Result<bool>;
    /// Returns false if the lock was lost, or None if the library doesn't report it.
    fn release(&self) -> Result<Option<bool>>;
    /// Returns None if the lock was lost.
    fn token(&self) -> Result<Option<u64>> {
        Err("only Redlock libraries read the token".into())
    }
}

#[derive(Deserialize)]
struct Endpoint {
    host: String,
    port: u16,
    #[serde(default)]
    db: u16,
}

#[derive(Deserialize)]
struct Request {
    id: usize,
    #[serde(flatten)]
    call: Call,
}

#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Call {
    Open {
        #[serde(flatten)]
        server: Endpoint,
        #[serde(default)]
        others: Vec<Endpoint>,
    },
    Acquire {
        session: usize,
        name: String,
        ttl_ms: u64,
        wait_ms: u64,
    },
    Extend {
        lock: usize,
        ttl_ms: u64,
    },
    Release {
        lock: usize,
    },
    Token {
        lock: usize,
    },
    Close {
        session: usize,
    },
}

struct Driver {
    library: String,
    is_cluster: bool,
    last_handle: AtomicUsize,
    sessions: Mutex<HashMap<usize, Arc<dyn Session>>>,
    /// Each lock with the handle of its session.
    locks: Mutex<HashMap<usize, (usize, Arc<dyn Lock>)>>,
}

fn main() -> Result<()> {
    let driver = Arc::new(Driver {
        library: env::args().nth(1).ok_or("the name of the library is missing")?,
        is_cluster: env::args().any(|arg| arg == "--cluster"),
        last_handle: AtomicUsize::new(0),
        sessions: Mutex::default(),
        locks: Mutex::default(),
    });
    for line in io::stdin().lines() {
        let Request { id, call } = serde_json::from_str(&line?)?;
        let driver = driver.clone();
        thread::spawn(move || match driver.run(call) {
            Ok(result) => println!("{}", json!({ "id": id, "result": result })),
            Err(error) => println!("{}", json!({ "id": id, "error": error.to_string() })),
        });
    }
    Ok(())
}

impl Driver {
    fn run(&self, call: Call) -> Result<Value> {
        match call {
            Call::Open { server, others } => {
                let servers: Vec<_> = [server].into_iter().chain(others).collect();
                let session = self.open(&servers)?;
                let handle = self.next_handle();
                self.sessions.lock().unwrap().insert(handle, session);
                Ok(json!(handle))
            }
            Call::Acquire { session, name, ttl_ms, wait_ms } => {
                let opened = self.sessions.lock().unwrap()[&session].clone();
                let (ttl, wait) = (Duration::from_millis(ttl_ms), Duration::from_millis(wait_ms));
                let Some(held) = opened.acquire(&name, ttl, wait)? else {
                    return Ok(Value::Null);
                };
                let handle = self.next_handle();
                self.locks.lock().unwrap().insert(handle, (session, held));
                Ok(json!(handle))
            }
            Call::Extend { lock, ttl_ms } => {
                Ok(json!(self.find_lock(lock).extend(Duration::from_millis(ttl_ms))?))
            }
            Call::Release { lock } => Ok(json!(self.find_lock(lock).release()?)),
            Call::Token { lock } => Ok(json!(self.find_lock(lock).token()?)),
            Call::Close { session } => {
                // The connection closes once nothing refers to it.
                self.locks.lock().unwrap().retain(|_, (owner, _)| *owner != session);
                self.sessions.lock().unwrap().remove(&session);
                Ok(Value::Null)
            }
        }
    }

    fn open(&self, servers: &[Endpoint]) -> Result<Arc<dyn Session>> {
        let urls = servers.iter().map(Endpoint::url).collect();
        let databases = servers.iter().map(|server| server.db).filter(|db| *db != 0).collect();
        Ok(match self.library.as_str() {
            "redis-rs" => Arc::new(recipe::Recipe::open(urls)?),
            "rslock" => Arc::new(redlock::Redlock::open(urls, databases, self.is_cluster)?),
            other => return Err(format!("unknown library: {other}").into()),
        })
    }

    fn next_handle(&self) -> usize {
        self.last_handle.fetch_add(1, Ordering::Relaxed)
    }

    fn find_lock(&self, handle: usize) -> Arc<dyn Lock> {
        self.locks.lock().unwrap()[&handle].1.clone()
    }
}

impl Endpoint {
    fn url(&self) -> String {
        format!("redis://{}:{}/{}", self.host, self.port, self.db)
    }
}
