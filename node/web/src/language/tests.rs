#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use axum::http::Request;
use tasuki_app::{AppError, Role, error::Kind, say};
use tasuki_core::{
    events::Field,
    reason::Reason,
    registry::{Author, Refusal, state::ResourceState},
};

use super::{catalog::entries, *};

fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    text.split(['{', '}']).skip(1).step_by(2)
}

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn catalog_file(name: &str) -> String {
    fs::read_to_string(path("src/language/ja").join(name)).unwrap()
}

/// The text of all such files below a directory, without test files, comment lines and line continuations.
fn sources(directory: &Path, extension: &str) -> String {
    let mut all = String::new();
    for entry in fs::read_dir(directory).unwrap() {
        let file = entry.unwrap().path();
        if file.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if file.is_dir() {
            all += &sources(&file, extension);
        } else if file.extension().is_some_and(|end| end == extension) {
            let text = fs::read_to_string(file).unwrap();
            for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with("//")) {
                all += &line.strip_suffix('\\').map_or_else(|| format!("{line}\n"), str::to_owned);
            }
        }
    }
    all.replace("\\\"", "\0")
}

/// The literal first argument of each such call, and the source that follows it.
fn calls<'a>(source: &'a str, opening: &str) -> Vec<(String, &'a str)> {
    let whole_word = |at: &usize| !source[..*at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
    let starts = source.match_indices(opening).map(|(at, _)| at).filter(whole_word);
    let literals = starts.filter_map(|at| source[at + opening.len()..].trim_start().strip_prefix('"'));
    let literals = literals.map(|rest| rest.split_once('"').unwrap());
    literals.map(|(text, rest)| (text.replace('\0', "\""), rest)).collect()
}

fn assert_file_translates(name: &str, calls: &[(String, &str)]) {
    let file = catalog_file(name);
    let known: BTreeSet<&str> = entries(&file).map(|(english, _)| english).collect();
    let used: BTreeSet<&str> = calls.iter().map(|(text, _)| text.as_str()).collect();
    let (missing, stale): (Vec<_>, Vec<_>) =
        (used.difference(&known).collect(), known.difference(&used).collect());
    assert!(
        missing.is_empty() && stale.is_empty(),
        "Edit node/web/src/language/ja/{name}. Add these texts, each with its Japanese on an indented line \
         below (or the English again, if you cannot translate it): {missing:#?}\nRemove these: {stale:#?}"
    );
}

#[test]
fn every_text_of_the_pages_is_translated_and_no_entry_is_stale() {
    let source = sources(&path("src"), "rs");
    assert_file_translates(
        "pages.txt",
        &["t!(", "t_html!(", "msg!("].map(|call| calls(&source, call)).concat(),
    );
}

#[test]
fn every_text_of_the_scripts_is_translated_and_no_entry_is_stale() {
    assert_file_translates("scripts.txt", &calls(&sources(&path("src"), "js"), "t("));
}

/// The names of the arguments at the start of `rest`, up to the call's closing parenthesis.
fn argument_names(rest: &str) -> BTreeSet<&str> {
    let (mut names, mut depth, mut quoted) = (BTreeSet::new(), 0, false);
    for (at, c) in rest.char_indices() {
        match c {
            '"' => quoted = !quoted,
            _ if quoted => {}
            '(' | '[' | '{' => depth += 1,
            ')' if depth == 0 => break,
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 0 => names.extend(rest[at + 1..].split(['=', ',', ')']).next().map(str::trim)),
            _ => {}
        }
    }
    names
}

#[test]
fn every_placeholder_gets_an_argument() {
    let source = sources(&path("src"), "rs");
    for (text, rest) in ["t!(", "t_html!("].map(|call| calls(&source, call)).concat() {
        let names = argument_names(rest);
        assert!(placeholders(&text).all(|name| names.contains(name)), "{text:?} gets only {names:?}");
    }
}

#[test]
fn entries_are_unique_and_keep_their_placeholders() {
    for name in ["pages.txt", "scripts.txt", "generated.txt"] {
        let file = catalog_file(name);
        let mut known = BTreeSet::new();
        for (english, japanese) in entries(&file) {
            // Japanese has no plural for `{is}`.
            let names = |text| placeholders(text).filter(|name| *name != "is").collect::<BTreeSet<_>>();
            assert_eq!(
                names(english),
                placeholders(japanese).collect(),
                "{name}: the placeholders of {english:?}"
            );
            assert!(known.insert(english), "{name} has {english:?} twice");
        }
        let lines = file.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        assert_eq!(lines.count(), 2 * known.len(), "{name}: each entry needs exactly one indented line");
    }
}

/// The English template of each `sentence!` and `say!`.
fn templates(source: &str) -> impl Iterator<Item = &str> {
    let calls = ["sentence!(", "say!("].into_iter().flat_map(|call| source.split(call).skip(1));
    calls.filter(|rest| !rest.starts_with(['$', '@'])).map(|rest| {
        let parts: Vec<&str> = rest.splitn(5, '"').collect();
        if parts[2].trim() == "=>" { parts[3] } else { parts[1] }
    })
}

#[test]
fn every_event_and_sentence_is_translated_and_no_entry_is_stale() {
    let crates = ["../../actors/core/src", "../app/src", "../render/src", "src"];
    let source = crates.map(|directory| sources(&path(directory), "rs")).concat();
    let mut used: BTreeSet<&str> = Event::templates().collect();
    used.extend(templates(&source));
    used.retain(|template| {
        template.split(['{', '}']).step_by(2).any(|part| part.contains(char::is_alphabetic))
    });
    let missing: Vec<_> = used.iter().filter(|template| JAPANESE.generated(template).is_none()).collect();
    assert!(missing.is_empty(), "Add these to node/web/src/language/ja/generated.txt: {missing:#?}");

    let is_used =
        |english: &str| if english.contains('{') { used.contains(english) } else { source.contains(english) };
    let file = catalog_file("generated.txt");
    let stale: Vec<_> =
        entries(&file).map(|(english, _)| english).filter(|english| !is_used(english)).collect();
    assert!(stale.is_empty(), "Reword or remove these in node/web/src/language/ja/generated.txt: {stale:#?}");
}

fn japanese<T>(make: impl FnOnce() -> T) -> T {
    LANGUAGE.sync_scope(Language::Japanese, || wording::sync_scope(Language::Japanese.wording(), make))
}

#[test]
fn reasons_and_states_are_translated_and_stored_sentences_are_not() {
    let moved = Reason::OperatorMoved { by: Author::Operator("mei".into()).to_string() };
    assert_eq!(japanese(|| worded(&moved)), "オペレータ mei が移動しました");
    assert_eq!(japanese(|| moved.to_string()), "operator mei moved it");
    assert_eq!(japanese(|| term(ResourceState::OnlineFailure)), "起動失敗");
}

#[test]
fn a_translated_error_has_the_english_of_the_command_line() {
    let (group, server) = (|| "db".into(), || "kiki".into());
    for one in [
        AppError::NotFound { kind: Kind::Server, name: "x".into() },
        AppError::NotFound { kind: Kind::Group, name: "x".into() },
        AppError::NoQuorum("x".into()),
        AppError::PermissionDenied { who: "mei".into(), has: Role::Viewer, needs: Role::Admin },
        Refusal::ServerDown(server()).into(),
        Refusal::NotAllowed { group: group(), server: server() }.into(),
        Refusal::AlreadyRuns { group: group(), server: server() }.into(),
        Refusal::NotRunning(group()).into(),
        Refusal::Busy(group()).into(),
        Refusal::NowhereToGo(group()).into(),
    ] {
        assert_eq!(error(&one), one.to_string());
        assert!(!japanese(|| error(&one)).is_ascii(), "{one}");
    }
}

#[test]
fn an_event_is_translated_by_its_kind_and_its_texts_are_not() {
    let text = |value: &str| Field::Text(value.to_owned());
    let fails_over = |reason| {
        Event::new(
            "group_fails_over",
            [("group", text("db")), ("server", text("lala")), ("reason", Field::Event(reason))],
        )
    };
    let shown = |event: Event| japanese(|| worded(&event));
    let lost = Event::new("owner_lost", [("server", text("kiki"))]);
    assert_eq!(shown(fails_over(lost)), "db を lala へフェイルオーバ: kiki がダウンしました");
    assert_eq!(shown(fails_over(Event::text("kiki was lost"))), "db を lala へフェイルオーバ: kiki was lost");
    let fields = [("group", text("Error")), ("state", text("Online")), ("server", text("up"))];
    assert_eq!(shown(Event::new("group_reported", fields)), "Error は up で起動済");
}

#[test]
fn names_and_program_output_are_not_translated() {
    japanese(|| {
        assert_eq!(t!("Resource {name}", name = "Overview"), "リソース Overview");
        let (resource, detail) = ("up", "kiki was lost; {resource} is down");
        assert_eq!(
            say!("resource {resource}: {detail}", resource, detail),
            "リソース up: kiki was lost; {resource} is down"
        );
    });
}

#[test]
fn only_markup_arguments_stay_markup() {
    let filled = t_html!("<{text}> {link}", text = "<b>{link}", link = html! { a { "&" } });
    assert_eq!(filled.into_string(), "&lt;&lt;b&gt;{link}&gt; <a>&amp;</a>");
}

/// The cookie that is set, and the language switch.
async fn answer(method: Method, uri: &str, headers: &[(&str, &str)]) -> (Option<String>, String) {
    let request = Request::builder().method(method).uri(uri);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let (head, ()) = request.body(()).unwrap().into_parts();
    let response = serve(&head, async { Response::new(Body::from(switch().into_string())) }).await;
    let cookie = response.headers().get(header::SET_COOKIE).map(|value| value.to_str().unwrap().to_owned());
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (cookie, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn the_link_wins_over_the_cookie_and_that_over_the_browser() {
    for (uri, cookie, accepted, is_japanese) in [
        ("/", "", "", false),
        ("/", "", "ja-JP,en;q=0.9", true),
        ("/", "", "en-US,ja", false),
        ("/", "", "de, en;q=0.3, JA ; q=0.5", true),
        ("/", "", "ja;q=0", false),
        ("/", "", "jam,*;q=,ja;q=NaN", false),
        ("/", "other=1; tasuki-lang=en", "ja", false),
        ("/", "tasuki-lang=xx", "ja", true),
        ("/?lang=ja", "tasuki-lang=en", "en", true),
        ("/?lang=xx", "tasuki-lang=ja", "en", true),
    ] {
        let (set, page) =
            answer(Method::GET, uri, &[("cookie", cookie), ("accept-language", accepted)]).await;
        assert_eq!(page.contains("機械翻訳"), is_japanese, "{uri} {cookie} {accepted}");
        assert_eq!(set.is_some_and(|set| set.starts_with("tasuki-lang=ja;")), uri == "/?lang=ja");
    }
}

#[tokio::test]
async fn the_switch_leads_to_the_same_page_of_this_site() {
    for (method, uri, referer, link) in [
        (Method::GET, "/alerts?lang=ja&about=db", "", "/alerts?about=db&amp;lang=en"),
        (Method::GET, "//other.example/", "", "/?lang=ja"),
        (Method::POST, "/do", "https://kiki/plan?do=stop", "/plan?do=stop&amp;lang=ja"),
        (Method::POST, "/login", "https://kiki/login", "/?lang=ja"),
        (Method::POST, "/logout", "", "/?lang=ja"),
    ] {
        let (_, page) = answer(method, uri, &[("referer", referer)]).await;
        assert!(page.contains(&format!("href=\"{link}\"")), "{page}");
    }
}
