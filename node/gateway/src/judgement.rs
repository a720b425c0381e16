//! The rights of an open request. They are judged again whenever the rules have changed, so they end when they are withdrawn.

use std::sync::Arc;

use quoit_protocol::rights::{Need, Rights, Role};
use quoit_ring::access::Access as Recorded;

use crate::access::Credential;
use crate::{Caller, Gateway, Refusal, WallTime};

/// The rights of a credential, and the rules from which they follow.
#[derive(Debug)]
pub(crate) struct Judgement {
    credential: Credential,
    pub(crate) rights: Rights,
    expires: Option<WallTime>,
    recorded: Arc<Recorded>,
    generation: u64,
    /// The greatest role that the request has needed in each of its tables.
    used: Vec<(String, Role)>,
}

impl Judgement {
    pub(crate) fn new(
        gateway: &Gateway,
        caller: &Caller,
        credential: Credential,
    ) -> Result<Self, Refusal> {
        let authentication = gateway.authentication();
        let recorded = authentication.check_connection(caller, gateway.host())?;
        let (rights, expires) =
            authentication.access.judge(&recorded, &caller.remote, credential)?;
        Ok(Self {
            credential,
            rights,
            expires,
            recorded,
            generation: authentication.generation,
            used: Vec::new(),
        })
    }

    /// Refuses a request whose credential has ended, or that has lost a right which it has used.
    pub(crate) fn confirm(&mut self, gateway: &Gateway, caller: &Caller) -> Result<(), Refusal> {
        if !Arc::ptr_eq(&gateway.host().access()?, &self.recorded)
            || gateway.authentication().generation != self.generation
        {
            let next = Self::new(gateway, caller, self.credential)?;
            for (table, role) in &self.used {
                let need = match role {
                    Role::Admin => Need::Change(table),
                    Role::ReadWrite => Need::Write(table),
                    Role::ReadOnly | Role::Monitor | Role::None => Need::Read(table),
                };
                if let Some(reason) = next.rights.refuse(need) {
                    return Err(Refusal::Forbidden { reason, is_write: *role > Role::ReadOnly });
                }
            }
            *self = Self { used: std::mem::take(&mut self.used), ..next };
        }
        self.check_expiry(gateway)
    }

    pub(crate) fn check_expiry(&self, gateway: &Gateway) -> Result<(), Refusal> {
        if self.expires.is_none_or(|it| gateway.host().corrected_clock() < it) {
            return Ok(());
        }
        Err(Refusal::Unauthenticated(match self.credential {
            Credential::Token(_) => {
                "the token has expired: an administrator can make another with `quoit token create`"
            }
            Credential::Certificate | Credential::Local => {
                "the certificate of this connection has expired: connect with a new one"
            }
        }))
    }

    /// Notes that the request uses a right. Returns the reason for a refusal if the client lacks it.
    pub(crate) fn demand(&mut self, need: Need<'_>) -> Option<String> {
        let refusal = self.rights.refuse(need);
        let (table, role) = match need {
            _ if refusal.is_some() => return refusal,
            Need::Read(table) => (table, Role::ReadOnly),
            Need::Write(table) => (table, Role::ReadWrite),
            Need::Change(table) => (table, Role::Admin),
            Need::Connect | Need::Observe | Need::Operate => return None,
        };
        match self.used.iter_mut().find(|(name, _)| name == table) {
            Some((_, used)) => *used = role.max(*used),
            None => self.used.push((table.to_owned(), role)),
        }
        None
    }
}
