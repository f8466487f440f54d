//! Typed getters for keys: strings, numbers, durations, sizes, enumerations and lists.

use std::{ops::RangeInclusive, time::Duration};

use toml::{Spanned, de::DeValue};

use super::{Section, describe};
use crate::{
    problem::Code,
    spell::{did_you_mean, nearest, one_of, parse_bool_like},
    units::{DurationError, MAX_DAYS, SizeError, parse_duration, parse_size},
    write::text::quoted,
};

impl Section<'_> {
    pub(crate) fn string(&self, key: &str) -> Option<Spanned<String>> {
        let value = self.get(key)?;
        self.as_string(value, &self.label(key), "text in quotes")
    }

    pub(crate) fn boolean(&self, key: &str) -> Option<Spanned<bool>> {
        let value = self.get(key)?;
        match value.get_ref() {
            DeValue::Boolean(yes) => Some(Spanned::new(value.span(), *yes)),
            _ => self.wrong_type(value, &self.label(key), "`true` or `false`, without quotes"),
        }
    }

    /// A whole number within bounds.
    pub(crate) fn integer(&self, key: &str, range: RangeInclusive<u32>) -> Option<Spanned<u32>> {
        let number = self.signed_integer(key, i64::from(*range.start())..=i64::from(*range.end()))?;
        Some(Spanned::new(number.span(), u32::try_from(*number.get_ref()).ok()?))
    }

    /// A whole number within bounds, which may be negative.
    pub(crate) fn signed_integer(&self, key: &str, range: RangeInclusive<i64>) -> Option<Spanned<i64>> {
        let value = self.get(key)?;
        let expected = match (*range.start(), *range.end()) {
            (i64::MIN, i64::MAX) => "a whole number".to_owned(),
            (low, i64::MAX) => format!("a whole number from {low}"),
            (i64::MIN, high) => format!("a whole number up to {high}"),
            (low, high) => format!("a whole number from {low} to {high}"),
        };
        let DeValue::Integer(digits) = value.get_ref() else {
            return self.wrong_type(value, &self.label(key), &expected);
        };
        let number = i64::from_str_radix(digits.as_str(), digits.radix()).ok();
        let number = number.filter(|n| range.contains(n));
        if number.is_none() {
            self.report_value(Code::BadValue, key, "is out of range")
                .found(format!("`{digits}`"))
                .expected(&expected)
                .remedy(format!("use {expected}"));
        }
        number.map(|n| Spanned::new(value.span(), n))
    }

    pub(crate) fn duration(&self, key: &str) -> Option<Spanned<Duration>> {
        self.duration_up_to(key, MAX_DAYS)
    }

    pub(crate) fn duration_up_to(&self, key: &str, max_days: u64) -> Option<Spanned<Duration>> {
        let value = self.get(key)?;
        let expected = "a duration with its unit, such as \"500ms\", \"1s\" or \"2m\"";
        let (text, parsed) = match value.get_ref() {
            DeValue::String(text) => (text.to_string(), parse_duration(text, max_days)),
            DeValue::Integer(number) => (number.to_string(), Err(DurationError::NoUnit)),
            _ => return self.wrong_type(value, &self.label(key), expected),
        };
        match parsed {
            Ok(span) => Some(Spanned::new(value.span(), span)),
            Err(error) => {
                self.report_value(Code::BadDuration, key, "is not a valid duration")
                    .found(describe(value.get_ref()))
                    .expected(expected)
                    .remedy(error.remedy(&text));
                None
            }
        }
    }

    /// A size or a rate, in bytes.
    pub(crate) fn size(&self, key: &str) -> Option<Spanned<u64>> {
        let value = self.get(key)?;
        let expected = "a size with its unit, such as \"4 GiB\" or \"500 MB\"";
        let (text, parsed) = match value.get_ref() {
            DeValue::String(text) => (text.to_string(), parse_size(text)),
            DeValue::Integer(number) => (number.to_string(), Err(SizeError::NoUnit)),
            _ => return self.wrong_type(value, &self.label(key), expected),
        };
        match parsed {
            Ok(size) => Some(Spanned::new(value.span(), size)),
            Err(error) => {
                self.report_value(Code::BadSize, key, "is not a valid size")
                    .found(describe(value.get_ref()))
                    .expected(expected)
                    .remedy(error.remedy(&text));
                None
            }
        }
    }

    /// A duration that may not be zero.
    pub(crate) fn positive_duration(&self, key: &str) -> Option<Spanned<Duration>> {
        let span = self.duration(key)?;
        if !span.get_ref().is_zero() {
            return Some(span);
        }
        self.report_value(Code::BadDuration, key, "is zero")
            .found("zero")
            .expected("a positive duration")
            .remedy("set a positive duration, or remove the key to use the default");
        None
    }

    /// One word of a fixed set.
    pub(crate) fn choice<T: Copy>(&self, key: &str, keywords: &[(&str, T)]) -> Option<Spanned<T>> {
        let keyword = self.string(key)?;
        self.pick(&keyword, &self.label(key), keywords)
    }

    /// One word, or a list of words, of a fixed set.
    pub(crate) fn choices<T: Copy>(&self, key: &str, keywords: &[(&str, T)]) -> Option<Vec<T>> {
        let chosen = self.string_list(
            key,
            &format!("one of {} or a list of them", one_of(keywords.iter().map(|w| w.0))),
        )?;
        let label = self.label(key);
        chosen.iter().map(|keyword| Some(self.pick(keyword, &label, keywords)?.into_inner())).collect()
    }

    /// A list of texts.
    pub(crate) fn list(&self, key: &str, expected: &str) -> Option<Vec<Spanned<String>>> {
        let value = self.get(key)?;
        match value.get_ref() {
            DeValue::Array(list) => {
                let label = format!("an entry of {}", self.label(key));
                list.iter().map(|entry| self.as_string(entry, &label, "text in quotes")).collect()
            }
            _ => self.wrong_type(value, &self.label(key), expected),
        }
    }

    /// Names: a list of them, or one text with blanks or commas between them.
    pub(crate) fn names(&self, key: &str, expected: &str) -> Option<Vec<Spanned<String>>> {
        let names = self.string_list(key, expected)?;
        Some(if self.get(key)?.get_ref().is_str() {
            names.iter().flat_map(split_names).collect()
        } else {
            names
        })
    }

    /// One text, or a list of texts.
    pub(crate) fn string_list(&self, key: &str, expected: &str) -> Option<Vec<Spanned<String>>> {
        match self.get(key)?.get_ref() {
            DeValue::String(_) => Some(vec![self.string(key)?]),
            _ => self.list(key, expected),
        }
    }

    pub(crate) fn label(&self, key: &str) -> String {
        format!("`{key}` of {}", self.what)
    }

    /// The label of one of [`Self::entries`].
    pub(crate) fn entry_label(&self, name: &Spanned<String>) -> String {
        format!("`{}` in {}", name.get_ref(), self.what)
    }

    pub(crate) fn as_string(
        &self,
        value: &Spanned<DeValue<'_>>,
        label: &str,
        expected: &str,
    ) -> Option<Spanned<String>> {
        match value.get_ref() {
            DeValue::String(text) => Some(Spanned::new(value.span(), text.to_string())),
            _ => self.wrong_type(value, label, expected),
        }
    }

    pub(crate) fn wrong_type<T>(
        &self,
        value: &Spanned<DeValue<'_>>,
        label: &str,
        expected: &str,
    ) -> Option<T> {
        let remedy = quoting_hint(value.get_ref(), expected).unwrap_or_else(|| format!("write {expected}"));
        self.report(Code::WrongType, &value.span(), format!("{label} has the wrong type"))
            .found(describe(value.get_ref()))
            .expected(expected)
            .remedy(remedy);
        None
    }

    fn pick<T: Copy>(
        &self,
        keyword: &Spanned<String>,
        label: &str,
        keywords: &[(&str, T)],
    ) -> Option<Spanned<T>> {
        if let Some((_, value)) = keywords.iter().find(|(known, _)| known == keyword.get_ref()) {
            return Some(Spanned::new(keyword.span(), *value));
        }
        let known = || keywords.iter().map(|(known, _)| *known);
        self.report(Code::BadValue, &keyword.span(), format!("{label} has an invalid value"))
            .found(format!("`{}`", keyword.get_ref()))
            .expected(one_of(known()))
            .remedy(did_you_mean(nearest(keyword.get_ref(), known()), format!("use {}", one_of(known()))));
        None
    }
}

/// The names in one text, each with the span of the whole.
pub(super) fn split_names(text: &Spanned<String>) -> impl Iterator<Item = Spanned<String>> {
    let parts = text.get_ref().split([' ', ',']).filter(|part| !part.is_empty());
    parts.map(|part| Spanned::new(text.span(), part.to_owned()))
}

/// A remedy with the corrected value, if only its quoting is wrong.
fn quoting_hint(value: &DeValue<'_>, expected: &str) -> Option<String> {
    let text = match value {
        DeValue::String(text) => text.trim().to_owned(),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(yes) => yes.to_string(),
        _ => return None,
    };
    if expected.contains("`true`") {
        let quotes = if value.is_str() { " without quotes" } else { "" };
        return parse_bool_like(&text).map(|boolean| format!("write {boolean}{quotes}"));
    }
    if value.is_str() {
        let number = expected.contains("whole number") && text.parse::<i64>().is_ok();
        return number.then(|| format!("write {text} without quotes"));
    }
    expected.contains("in quotes").then(|| format!("put it in quotes: {}", quoted(&text)))
}
