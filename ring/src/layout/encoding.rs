//! The encoding of the layout. As in the rest of the record, the last fields are left out until they are used, because older
//! programs refuse a layout with more fields than they know.

use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::Layout;

/// Number of fields that all releases with layouts know.
const FIELDS_MIN: usize = 8;

impl Serialize for Layout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            recovered,
            roster,
            former,
            staged,
            joining,
            leaving,
            dead,
            moves,
            is_separate,
            rescalings,
            marks,
            losses,
        } = self;
        let has_losses = !losses.is_empty();
        let has_marks = !marks.is_empty() || has_losses;
        let has_rescalings = !rescalings.is_empty() || has_marks;
        let has_separate = *is_separate || has_rescalings;
        let count = FIELDS_MIN
            + usize::from(has_separate)
            + usize::from(has_rescalings)
            + usize::from(has_marks)
            + usize::from(has_losses);
        let mut fields = serializer.serialize_struct("Layout", count)?;
        fields.serialize_field("recovered", recovered)?;
        fields.serialize_field("roster", roster)?;
        fields.serialize_field("former", former)?;
        fields.serialize_field("staged", staged)?;
        fields.serialize_field("joining", joining)?;
        fields.serialize_field("leaving", leaving)?;
        fields.serialize_field("dead", dead)?;
        fields.serialize_field("moves", moves)?;
        if has_separate {
            fields.serialize_field("is_separate", is_separate)?;
        }
        if has_rescalings {
            fields.serialize_field("rescalings", rescalings)?;
        }
        if has_marks {
            fields.serialize_field("marks", marks)?;
        }
        if has_losses {
            fields.serialize_field("losses", losses)?;
        }
        fields.end()
    }
}
