//! The rights of an open request. They are judged again whenever the rules have changed, so they end when they are withdrawn.

use std::sync::Arc;

use quoit_client::Table;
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
    /// The tables of the request. They may get other names, in which the client has other roles.
    opened: Vec<Table>,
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
        if let Some(token) =
            recorded.tokens.iter().find(|it| credential == Credential::Token(it.hash))
        {
            authentication.keys.check_secret_of(token)?;
        }
        Ok(Self {
            credential,
            rights,
            expires,
            recorded,
            generation: authentication.generation,
            used: Vec::new(),
            opened: Vec::new(),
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
            let (used, opened) = (std::mem::take(&mut self.used), std::mem::take(&mut self.opened));
            *self = Self { used, opened, ..next };
        }
        self.opened.iter().try_for_each(|table| self.check_new_names(table))?;
        self.check_expiry(gateway)
    }

    /// Notes that the request uses a table.
    pub(crate) fn note_opened(&mut self, table: &Table) {
        if self.opened.iter().all(|known| known.definition().id != table.definition().id) {
            self.opened.push(table.clone());
        }
    }

    /// Refuses a request whose table has got a name in which the client lacks the role that the request has used.
    fn check_new_names(&self, table: &Table) -> Result<(), Refusal> {
        let name = table.name();
        let used = self.used.iter().find(|(used, _)| used == name);
        let role = used.map_or(Role::ReadOnly, |(_, role)| *role);
        if table.new_names().iter().all(|new| self.rights.role_in(new) >= role) {
            return Ok(());
        }
        let client = self.rights.name();
        let reason =
            format!("the table {name} has got a name in which {client} lacks the role {role}");
        Err(Refusal::Forbidden { reason, is_write: role > Role::ReadOnly })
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
