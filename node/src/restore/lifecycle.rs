//! Keeps lifecycle rules from deleting restored objects unnoticed. The objects keep their age, so they may be due at once.

use quoit_admin::names_text;
use quoit_ring::Table;
use quoit_s3::lifecycle::SETTING;
use quoit_s3::lifecycle::suspension::Suspension;

/// The text of a setting for a bucket that the restore creates.
pub(super) fn restored_setting(setting: &str, text: &str) -> String {
    let suspension = if setting == SETTING { Suspension::of(text) } else { None };
    suspension.map_or_else(|| text.to_owned(), |it| it.setting)
}

/// What the operator must know about the rules of a target. An existing bucket keeps its rules, which concern other objects too.
pub(super) fn warning(was: &Table, target: &Table, name: &str) -> Option<String> {
    let present = rules_of(target)?;
    if let Some(enabled) = Suspension::of(present) {
        return Some(format!(
            "the bucket {name} has lifecycle rules ({}) that delete restored objects by their original age, perhaps at once: \
             to keep the objects, disable the rules and restore again, or restore with --table and --into",
            names_text(&enabled.rules)
        ));
    }
    let disabled = Suspension::of(rules_of(was)?).filter(|it| it.setting == present)?;
    Some(format!(
        "lifecycle rules of the bucket {name} ({}) are disabled, because they would delete restored objects by their original \
         age: enable them with PutBucketLifecycleConfiguration when these objects may go",
        names_text(&disabled.rules)
    ))
}

fn rules_of(table: &Table) -> Option<&str> {
    table.setting(SETTING)
}
