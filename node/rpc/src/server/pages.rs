//! Cuts a long list into pages.
//!
//! A token names the last entry of its page, and not a position. So entries that are added or discarded between two requests
//! make the next page neither repeat nor skip another, and the server keeps nothing.

use std::collections::BTreeMap;

use serde::{Serialize, de::DeserializeOwned};
use tasuki_app::AppError;

/// What a request says about pages. `K` is the key by which its list is sorted.
pub(super) struct Paging<K> {
    list: &'static str,
    /// 0 without pages.
    size: usize,
    /// The key of the previous page's last entry, and how many entries with that key came before it.
    after: Option<(K, usize)>,
}

impl<K: Clone + Ord + Serialize + DeserializeOwned> Paging<K> {
    /// `list` keeps the tokens of different calls apart.
    pub(super) fn new(list: &'static str, size: u32, token: &str) -> Result<Self, AppError> {
        let after = match (size, token) {
            (_, "") => None,
            (0, _) => return Err(AppError::Invalid("page_token needs a page_size".to_owned())),
            _ => Some(decode(list, token).ok_or_else(|| {
                AppError::Invalid(
                    "page_token is not the next_page_token of an answer to this call".to_owned(),
                )
            })?),
        };
        Ok(Self { list, size: size as usize, after })
    }

    /// How many of the newest entries to read, given the request's `limit`.
    pub(super) fn limit(&self, limit: u32) -> Result<Option<usize>, AppError> {
        match (self.size, limit) {
            (0, 0) => Ok(None),
            (0, _) => Ok(Some(limit as usize)),
            (_, 0) => Ok(Some(usize::MAX)),
            _ => Err(AppError::Invalid("give either limit or page_size, not both".to_owned())),
        }
    }

    /// The page, and the token of the next one.
    pub(super) fn cut<T>(self, entries: Vec<T>, key: impl Fn(&T) -> K) -> (Vec<T>, String) {
        if self.size == 0 {
            return (entries, String::new());
        }
        let (mut sorted, mut counts) = (BTreeMap::new(), BTreeMap::new());
        for entry in entries {
            let count = counts.entry(key(&entry)).or_insert(0);
            sorted.insert((key(&entry), *count), entry);
            *count += 1;
        }
        let mut rest = sorted.into_iter().filter(|(place, _)| Some(place) > self.after.as_ref());
        let (places, page): (Vec<_>, Vec<_>) = rest.by_ref().take(self.size).unzip();
        let last = places.last().filter(|_| rest.next().is_some());
        (page, last.map(|place| encode(self.list, place)).unwrap_or_default())
    }
}

/// In hexadecimal, so that a token needs no quoting anywhere.
fn encode(list: &str, place: &impl Serialize) -> String {
    // Keys are numbers and text, so this cannot fail.
    let json = serde_json::to_vec(&(list, place)).unwrap_or_default();
    json.iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn decode<P: DeserializeOwned>(list: &str, token: &str) -> Option<P> {
    let byte = |at: usize| u8::from_str_radix(token.get(at..at + 2)?, 16).ok();
    let json: Vec<u8> = (0..token.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    let (name, place): (String, P) = serde_json::from_slice(&json).ok()?;
    (name == list).then_some(place)
}
