//! The language of a request, and the translation of text into it. The English text is the key; text without
//! a translation stays English. The language is a task-local, so a stream or a spawned task must carry it with
//! [`Language::scope`].

mod catalog;
mod errors;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Method, Response, Uri, header, request::Parts},
};
use maud::{Markup, PreEscaped, Render as _, html};
use tasuki_app::wording::{self, Wording};
pub use tasuki_app::wording::{term, worded};
use tasuki_core::events::{Event, fill};

use self::catalog::Catalog;
pub use self::errors::error;
use crate::requests::fields;

/// The query field that chooses a language.
const FIELD: &str = "lang";
/// The cookie that keeps that choice.
const COOKIE: &str = "tasuki-lang";
const COOKIE_LIFETIME_S: u32 = 365 * 24 * 3600;

static JAPANESE: LazyLock<Catalog<'static>> = LazyLock::new(|| {
    Catalog::new(
        include_str!("language/ja/pages.txt"),
        include_str!("language/ja/scripts.txt"),
        include_str!("language/ja/generated.txt"),
    )
});

tokio::task_local! {
    static LANGUAGE: Language;
    /// The page's URL, ready for one more query field.
    static RELOAD_URL: String;
}

/// Translates a literal. With arguments, which fill its `{placeholders}`, the result is a `String`.
macro_rules! t {
    ($text:literal $(,)?) => { $crate::language::text($text) };
    ($text:literal, $($name:ident $(= $value:expr)?),+ $(,)?) => {
        $crate::language::format_text(
            $text,
            &[$((stringify!($name), $crate::language::argument!($name $(= $value)?).to_string())),+],
        )
    };
}

/// Like `t!`, for arguments and a result that are markup. Text is escaped.
macro_rules! t_html {
    ($text:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {
        $crate::language::format_html(
            $text,
            &[$((stringify!($name), ::maud::html! { ($crate::language::argument!($name $(= $value)?)) }.0)),*],
        )
    };
}

/// Marks a literal that [`text`] translates later, such as one in a constant.
macro_rules! msg {
    ($text:literal $(,)?) => {
        $text
    };
}

/// The value of `name` or `name = value`.
macro_rules! argument {
    ($name:ident) => {
        $name
    };
    ($name:ident = $value:expr) => {
        $value
    };
}

pub(crate) use {argument, msg, t, t_html};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English,
    Japanese,
}

impl Language {
    /// The BCP 47 tag.
    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Japanese => "ja",
        }
    }

    /// Runs `future` in this language.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        LANGUAGE.scope(self, wording::scope(self.wording(), future))
    }

    fn wording(self) -> Wording {
        match self {
            Self::English => Wording::English,
            Self::Japanese => Wording::Translated(|english| JAPANESE.generated(english)),
        }
    }

    /// Parses a tag, ignoring its region.
    fn from_tag(tag: &str) -> Option<Self> {
        let primary = tag.trim().split('-').next()?;
        [Self::English, Self::Japanese].into_iter().find(|known| primary.eq_ignore_ascii_case(known.tag()))
    }
}

/// The language of the current request; English outside of one.
pub fn current() -> Language {
    LANGUAGE.try_with(|language| *language).unwrap_or_default()
}

/// Runs `work` in English, unless that is the request's language. A form's digest is of the English dry run, so that it
/// survives a change of language. That must run first: a plan that changes in between then fails its confirmation.
pub async fn in_english<F: Future>(work: F) -> Option<F::Output> {
    if current() == Language::English { None } else { Some(Language::English.scope(work).await) }
}

/// Makes a response in the request's language: that of the query field, the cookie or `Accept-Language`, in
/// this order.
pub fn serve<F: Future<Output = Response<Body>>>(
    head: &Parts,
    page: F,
) -> impl Future<Output = Response<Body>> + use<F> {
    let query = fields(head.uri.query().unwrap_or_default());
    let chosen = query.get(FIELD).and_then(|tag| Language::from_tag(tag));
    let language = chosen.or_else(|| from_cookie(&head.headers)).or_else(|| preferred(&head.headers));
    let language = language.unwrap_or_default();
    // Boxed, because each wrapper would copy this large future on the stack.
    let page = language.scope(RELOAD_URL.scope(reload_url(head), Box::pin(page)));
    async move {
        let mut response = page.await;
        response.headers_mut().insert(header::CONTENT_LANGUAGE, HeaderValue::from_static(language.tag()));
        if chosen.is_some() {
            // Not `Secure`: the standalone builder speaks plain HTTP.
            let tag = language.tag();
            let cookie =
                format!("{COOKIE}={tag}; Path=/; Max-Age={COOKIE_LIFETIME_S}; HttpOnly; SameSite=Lax");
            crate::set_cookie(&mut response, &cookie);
        }
        response
    }
}

/// The items of a header whose value is a list.
fn header_items(
    headers: &HeaderMap,
    name: header::HeaderName,
    separator: char,
) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(move |value| value.split(separator)).map(str::trim)
}

fn from_cookie(headers: &HeaderMap) -> Option<Language> {
    header_items(headers, header::COOKIE, ';')
        .find_map(|cookie| Language::from_tag(cookie.strip_prefix(COOKIE)?.strip_prefix('=')?))
}

/// The known language with the highest weight in `Accept-Language`; the first of equals.
fn preferred(headers: &HeaderMap) -> Option<Language> {
    let known = header_items(headers, header::ACCEPT_LANGUAGE, ',').filter_map(|item| {
        let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        let weight: f32 = weight.trim().strip_prefix("q=")?.parse().ok()?;
        (weight > 0.0).then_some((Language::from_tag(tag)?, weight))
    });
    known.min_by(|one, other| other.1.total_cmp(&one.1)).map(|(language, _)| language)
}

/// The local URL that shows this page again, ending in `?` or `&`. A link cannot repeat a POST, so its result
/// leads back to the page that had the form.
fn reload_url(head: &Parts) -> String {
    let uri = if head.method == Method::POST {
        let referer = head.headers.get(header::REFERER);
        referer.and_then(|referer| Uri::try_from(referer.as_bytes()).ok()).unwrap_or_default()
    } else {
        head.uri.clone()
    };
    let path = uri.path().to_owned();
    let path = match crate::local_path_or_root(Some(&path)) {
        // These take only POST.
        "/do" | "/go-on" | "/login" | "/logout" | "/seen" => "/",
        path => path,
    };
    let kept = uri.query().unwrap_or_default().split('&');
    let kept = kept.filter(|field| !field.is_empty() && field.split('=').next() != Some(FIELD));
    kept.fold(format!("{path}?"), |url, field| url + field + "&")
}

/// The link to the other language. On a translated page it also says that the translation is machine-made,
/// and carries the messages of the scripts.
pub fn switch() -> Markup {
    let url = RELOAD_URL.try_with(String::clone).unwrap_or_else(|_| "?".to_owned());
    let (other, name) = match current() {
        Language::English => (Language::Japanese, "日本語"),
        Language::Japanese => (Language::English, "English"),
    };
    html! {
        aside.language aria-label=(t!("Language")) data-messages=[catalog().map(Catalog::script_messages)] {
            @if catalog().is_some() {
                small { (t!("This translation is machine-made. If in doubt, check the English page.")) } " "
            }
            a href={ (url) (FIELD) "=" (other.tag()) } lang=(other.tag()) hreflang=(other.tag()) { (name) }
        }
    }
}

fn catalog() -> Option<&'static Catalog<'static>> {
    (current() == Language::Japanese).then(|| &*JAPANESE)
}

/// Translates a literal that was marked with `msg!`.
pub fn text(english: &str) -> &str {
    catalog().and_then(|catalog| catalog.literal(english)).unwrap_or(english)
}

pub fn event(event: &Event) -> Markup {
    code_spans(&worded(event))
}

/// Renders what stands between backticks as code. A text with an odd number of them is shown as it is.
pub fn code_spans(text: &str) -> Markup {
    html! {
        @if text.matches('`').count() % 2 == 1 { (text) } @else {
            @for (at, part) in text.split('`').enumerate() {
                @if at % 2 == 1 { code { (part) } } @else { (part) }
            }
        }
    }
}

/// The implementation of `t!`.
pub fn format_text(english: &str, arguments: &[(&str, String)]) -> String {
    fill(text(english), arguments)
}

/// The implementation of `t_html!`. The arguments are HTML.
pub fn format_html(english: &str, arguments: &[(&str, String)]) -> Markup {
    PreEscaped(fill(&text(english).render().0, arguments))
}
