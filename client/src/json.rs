//! Values in JSON, through serde.

use serde::{Deserialize, Serialize};

use crate::consumed::ConsumedRecord;
use crate::error::{Cause, ClientError};
use crate::record::Record;

impl<'a> Record<'a> {
    /// Serializes `value` as JSON, and sets it as the record's value. Requires the `json` feature.
    ///
    /// # Errors
    /// Fails if the value cannot be represented in JSON, such as a map whose keys are not strings.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Result<Record<'a>, ClientError> {
        match serde_json::to_vec(value) {
            Ok(json) => Ok(self.value(json)),
            Err(error) => {
                Err(ClientError::Serialize { topic: self.topic.into(), format: "JSON", source: Cause::new(error) })
            }
        }
    }
}

impl ConsumedRecord {
    /// Deserializes the value from JSON. `T` may borrow from the record. Requires the `json` feature.
    ///
    /// # Errors
    /// Fails if the record is a tombstone, or its value is not valid JSON for a `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ClientError> {
        serde_json::from_slice(self.value_for::<T>()?).map_err(|error| self.unreadable::<T>(error))
    }
}
