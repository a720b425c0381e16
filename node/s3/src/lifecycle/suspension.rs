//! Disables the rules that delete objects, for a restore. Restored objects keep their age, so such a rule may delete them at once.

use super::rules::Rules;

/// The lifecycle rules of a bucket, without their deletions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspension {
    /// The ids of the enabled rules that delete objects.
    pub rules: Vec<String>,
    /// The bucket's setting, with these rules disabled.
    pub setting: String,
}

impl Suspension {
    /// Examines a bucket's setting; `None` if none of its rules deletes objects.
    pub fn of(setting: &str) -> Option<Self> {
        let mut all = Rules::parse(setting);
        let mut rules = Vec::new();
        for rule in all.0.iter_mut().filter(|it| it.is_enabled && it.effect().end.is_some()) {
            rule.is_enabled = false;
            rules.push(rule.id.clone());
        }
        (!rules.is_empty()).then(|| Self { rules, setting: all.text() })
    }
}
