//! Quotas: the limits of a table's rate and size.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoit_protocol::TableChange;
use quoit_protocol::access::{AccessAction, AskAccess};
use quoit_ring::TableKind;
use quoit_ring::access::AccessChange;

use crate::{
    Client, ClusterRecord, Exceeded, Profile, Quota, QuotaChange, ReadError, Table,
    TableChangeError, Throttling, WriteError,
};

impl Client {
    /// Changes the limits of all tables, buckets and volumes with a prefix together, and returns them. They also hold for later tables,
    /// beside the [limits of each one](Table::change_quota). Only an administrator of the whole cluster may.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use std::num::NonZeroU64;
    /// use quoit_client::QuotaChange;
    ///
    /// let limit = NonZeroU64::new(30 << 30);
    /// let quota = client.change_prefix_quota("cart*", [QuotaChange::Bytes(limit)]).await?;
    /// assert_eq!(quota.bytes_max, limit);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`]. The first such quota of an upgraded cluster needs all members connected and upgraded.
    pub async fn change_prefix_quota(
        &self,
        prefix: &str,
        changes: impl IntoIterator<Item = QuotaChange>,
    ) -> Result<Quota, TableChangeError> {
        let changes = Vec::from_iter(changes);
        let change = Box::new(AccessChange::Quota { prefix: prefix.to_owned(), changes });
        let request = AskAccess { action: AccessAction::Change(change), deadline_ms: 0 };
        let answer = self.ask(None, request).await.ok_or(TableChangeError::Closed)?;
        let answer = answer.map_err(|error| TableChangeError::from_session(error, prefix))?;
        // The change is made, also if this client learns of it only with its first refusal.
        _ = self.refresh_record().await;
        Ok(answer.rules.quotas.get(prefix).copied().unwrap_or_default())
    }
}

impl Table {
    /// Changes the limits of this table or bucket. Only an administrator of the whole cluster may.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// use std::num::NonZeroU64;
    /// use quoit_client::{Context, Exceeded, Profile, QuotaChange, Throttling};
    ///
    /// carts.change_quota([QuotaChange::Rate(NonZeroU64::new(1))]).await?;
    /// let carts = carts.with_profile(&Profile::new().throttling(Throttling::Fail));
    /// carts.put("alice", vec![0; 4 << 20], &Context::none()).await?; // 257 units
    /// assert_eq!(carts.get("alice").await.unwrap_err().exceeded(), Some(Exceeded::Rate));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`]. The first quota of a cluster needs all members connected and upgraded.
    pub async fn change_quota(
        &self,
        changes: impl IntoIterator<Item = QuotaChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (client, name) = (Client::of_table(self), self.name().to_owned());
        let (table, changes, since) =
            (self.present_id(), Vec::from_iter(changes), client.record().epoch);
        client
            .change_tables(self.name(), TableChange::ChangeQuota { name, table, changes, since })
            .await
    }

    /// A handle for one call of a server. Its requests fail at once while the table is throttled, until one has succeeded. The others wait,
    /// or else a call of many requests would always fail by the debt of its first ones.
    #[doc(hidden)]
    pub fn for_one_call(mut self) -> Self {
        // The transfer of an object has no deadline as a whole.
        let later = if self.definition.kind() == TableKind::Bucket {
            Throttling::Pace
        } else {
            Throttling::Wait
        };
        self.profile.admission =
            self.definition.quota.rate_max.map(|_| Admission { is_granted: Arc::default(), later });
        self
    }
}

/// Whether a request of a [call](Table::for_one_call) has succeeded.
#[derive(Debug, Clone)]
pub(crate) struct Admission {
    is_granted: Arc<AtomicBool>,
    /// What the requests do afterwards.
    later: Throttling,
}

impl Admission {
    pub(crate) fn grant(&self) {
        self.is_granted.store(true, Ordering::Relaxed);
    }
}

impl PartialEq for Admission {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.is_granted, &other.is_granted)
    }
}

impl Eq for Admission {}

impl Profile {
    /// Sets what a request does while its table exceeds its rate (default: [`Throttling::Wait`]).
    pub fn throttling(mut self, throttling: Throttling) -> Self {
        self.throttling = Some(throttling);
        self
    }

    pub(crate) fn present_throttling(&self) -> Throttling {
        match &self.admission {
            Some(Admission { is_granted, later }) if is_granted.load(Ordering::Relaxed) => *later,
            Some(_) => Throttling::Fail,
            None => self.throttling.unwrap_or_default(),
        }
    }
}

impl ReadError {
    /// The limit of the table for which the read was refused, if any.
    pub fn exceeded(&self) -> Option<Exceeded> {
        let Self::Refused { code, message, .. } = self else { return None };
        Exceeded::of(*code, message)
    }
}

impl WriteError {
    /// The limit of the table for which the write was refused, if any.
    pub fn exceeded(&self) -> Option<Exceeded> {
        match self {
            Self::Refused { code, message, .. } => Exceeded::of(*code, message),
            Self::Read(error) => error.exceeded(),
            _ => None,
        }
    }
}
