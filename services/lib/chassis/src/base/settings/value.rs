//! The types of settings, and how a user writes each of them.

use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use anyhow::ensure;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A type that a setting can have.
pub trait Setting: Sized {
    /// The unit that is appended to the variable's name, such as `_MS`.
    const SUFFIX: &'static str = "";

    /// What `envy` deserializes from the variable's text.
    type Written: DeserializeOwned;

    /// Converts the value of the variable `name`, or returns an error that names the variable.
    fn convert(name: &str, written: Self::Written) -> anyhow::Result<Self>;
}

/// A setting that needs no conversion, such as an enum of choices.
pub trait PlainSetting: DeserializeOwned {}

impl PlainSetting for String {}

impl<T: PlainSetting> Setting for T {
    type Written = Self;

    fn convert(_: &str, written: Self) -> anyhow::Result<Self> {
        Ok(written)
    }
}

/// Checks that the variable `name`, if it is set, is in this inclusive range.
pub fn check_range(
    name: &str,
    number: Option<u64>,
    range: impl RangeBounds<u64>,
) -> anyhow::Result<()> {
    let Some(number) = number else { return Ok(()) };
    if let Bound::Included(&min) = range.start_bound() {
        ensure!(number >= min, "{name} must be at least {min}, but is {number}");
    }
    if let Bound::Included(&max) = range.end_bound() {
        ensure!(number <= max, "{name} must be at most {max}, but is {number}");
    }
    assert!(range.contains(&number), "the range of {name} must be inclusive");
    Ok(())
}

macro_rules! integer_settings {
    ($($type:ty),*) => {$(
        impl Setting for $type {
            type Written = u64;

            fn convert(name: &str, number: u64) -> anyhow::Result<Self> {
                check_range(name, Some(number), ..=Self::MAX as u64).map(|()| number as Self)
            }
        }
    )*};
}

integer_settings!(u16, u32, u64, usize);

impl Setting for Duration {
    const SUFFIX: &'static str = "_MS";
    type Written = u64;

    fn convert(_: &str, milliseconds: u64) -> anyhow::Result<Self> {
        Ok(Self::from_millis(milliseconds))
    }
}

/// How a user writes a `bool`.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Switch {
    On,
    Off,
}

impl Setting for bool {
    type Written = Switch;

    fn convert(_: &str, switch: Switch) -> anyhow::Result<Self> {
        Ok(switch == Switch::On)
    }
}

/// A comma-separated list, which is empty if the variable is not set.
impl Setting for Vec<String> {
    type Written = Option<Self>;

    fn convert(_: &str, items: Option<Self>) -> anyhow::Result<Self> {
        let items = items.iter().flatten().map(|item| item.trim());
        Ok(items.filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }
}

impl<T: Setting> Setting for Option<T> {
    const SUFFIX: &'static str = T::SUFFIX;
    type Written = Option<T::Written>;

    fn convert(name: &str, written: Self::Written) -> anyhow::Result<Self> {
        written.map(|written| T::convert(name, written)).transpose()
    }
}
