//! rslock, a Redlock library.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use redis::{Client, Value};
use rslock::{LockError, LockManager};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::{Lock, POLL, Result, Session};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

#[derive(Clone)]
pub struct Redlock {
    manager: LockManager,
    /// The first server, which is asked for tokens. rslock doesn't expose its own connections.
    client: Client,
    /// Empty unless each address has its own database.
    databases: Vec<u16>,
}

impl Redlock {
    pub fn open(urls: Vec<String>, databases: Vec<u16>, is_cluster: bool) -> Result<Self> {
        let client = Client::open(urls[0].as_str())?;
        let manager =
            if is_cluster { LockManager::new_cluster(urls)? } else { LockManager::new(urls) };
        Ok(Self { manager, client, databases })
    }
}

impl Session for Redlock {
    fn acquire(&self, name: &str, ttl: Duration, wait: Duration) -> Result<Option<Arc<dyn Lock>>> {
        let mut manager = self.manager.clone();
        if wait.is_zero() {
            manager.set_retry(1, POLL);
            return match RUNTIME.block_on(manager.lock(name, ttl)) {
                Ok(lock) => Ok(Some(Arc::new(Held(lock, self.clone())))),
                Err(LockError::Unavailable) => Ok(None),
                Err(error) => Err(error.into()),
            };
        }
        manager.set_retry(3, POLL);
        let acquiring = async { timeout(wait, manager.acquire(name, ttl)).await };
        Ok(Some(Arc::new(Held(RUNTIME.block_on(acquiring)??.lock, self.clone()))))
    }
}

struct Held(rslock::Lock, Redlock);

impl Lock for Held {
    fn extend(&self, ttl: Duration) -> Result<bool> {
        match RUNTIME.block_on(self.0.lock_manager.extend(&self.0, ttl)) {
            Ok(_) => Ok(true),
            Err(LockError::Unavailable) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn release(&self) -> Result<Option<bool>> {
        RUNTIME.block_on(self.0.lock_manager.unlock(&self.0));
        Ok(None)
    }

    fn token(&self) -> Result<Option<u64>> {
        let Self(lock, Redlock { client, databases, .. }) = self;
        let reply: Option<HashMap<String, Value>> = redis::cmd("KGET")
            .arg((&lock.resource, "OWNER", &lock.val))
            .arg((!databases.is_empty()).then_some(("DATABASES", databases)))
            .query(&mut client.get_connection()?)?;
        Ok(reply.map(|fields| redis::from_redis_value_ref(&fields["token"])).transpose()?)
    }
}
