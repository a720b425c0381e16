//! Drives a headless Chromium by its DevTools protocol: JSON documents on two pipes, each ended by a zero byte. Pipes
//! need no port and no library, and the browser ends when they are closed.

use std::path::PathBuf;
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quoit_sandbox::{LIMIT, find_program, not_tested, until, until_async};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Possible names of the program.
const NAMES: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "chrome"];

pub(crate) struct Browser {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    calls: u64,
    session: Option<String>,
    /// Errors of scripts and of the browser.
    pub(crate) errors: Vec<String>,
    /// How often a page has been loaded.
    pub(crate) loads: u32,
    process: Child,
    _profile: TempDir,
}

/// The path of the browser. If none is installed, reports that `what` is not tested.
pub(crate) fn installed(what: &str) -> Option<PathBuf> {
    let program = NAMES.into_iter().find_map(find_program);
    if program.is_none() {
        not_tested(what, NAMES[0]);
    }
    program
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The browser's further processes would write to its profile after that is removed.
        if let Some(group) = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        until("the browser ends", || self.process.try_wait().expect("it was started here"));
    }
}

impl Browser {
    pub(crate) async fn open(program: PathBuf) -> Self {
        let profile = tempfile::tempdir().expect("a temporary directory");
        // The browser reads from descriptor 3 and writes to 4.
        let script = "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";
        let mut process = Command::new("sh")
            .args(["-c", script])
            .arg(program)
            // The browser's sandbox does not work as root. The only page that is opened is our own.
            .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
            .args(["--no-first-run", "--remote-debugging-pipe", "--hide-scrollbars"])
            // The browser must contact nothing but the page.
            .args(["--disable-background-networking", "--disable-component-update"])
            .args(["--disable-sync", "--disable-quic"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .env("TMPDIR", profile.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("a shell is there");
        let input = process.stdin.take().expect("piped");
        let output = BufReader::new(process.stdout.take().expect("piped"));
        let mut browser = Self {
            input,
            output,
            calls: 0,
            session: None,
            errors: Vec::new(),
            loads: 0,
            process,
            _profile: profile,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" })).await;
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", attach).await;
        browser.session = session["sessionId"].as_str().map(ToOwned::to_owned);
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({})).await;
        }
        browser
    }

    /// Sets the size of the screen.
    pub(crate) async fn resize(&mut self, width: u32, height: u32) {
        let metrics = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500,
        });
        self.call("Emulation.setDeviceMetricsOverride", metrics).await;
    }

    pub(crate) async fn go(&mut self, address: &str) {
        let navigation = self.call("Page.navigate", json!({ "url": address })).await;
        assert!(navigation["errorText"].is_null(), "{address}: {navigation}");
    }

    /// Evaluates a JavaScript expression.
    pub(crate) async fn value(&mut self, expression: &str) -> Value {
        let parameters = json!({
            "expression": expression, "awaitPromise": true, "returnByValue": true,
        });
        let answer = self.call("Runtime.evaluate", parameters).await;
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until a JavaScript expression is true.
    pub(crate) async fn wait_for(&mut self, expression: &str) {
        let seconds = LIMIT.as_secs() / 2;
        let until = format!(
            "new Promise((resolve) => {{ const end = Date.now() + {seconds}000; const look = () => {{ \
             if ({expression}) resolve(true); else if (Date.now() > end) resolve(false); \
             else setTimeout(look, 30); }}; look(); }})"
        );
        if self.value(&until).await != true {
            let text = self.value("document.body.innerText").await;
            panic!("{expression} never came true; {:?}; the page says:\n{text}", self.errors);
        }
    }

    /// Waits until `loads` is not 0. An expression cannot wait for that, because it ends with its page.
    pub(crate) async fn wait_for_load(&mut self) {
        until_async("the page is loaded", async || {
            self.call("Page.enable", json!({})).await;
            self.loads > 0
        })
        .await;
    }

    /// Clicks the middle of the element that a selector finds.
    pub(crate) async fn click(&mut self, selector: &str) {
        let center = self
            .value(&format!(
                "(() => {{ const found = document.querySelector({selector:?}); \
                 found.scrollIntoView({{ block: 'center', behavior: 'instant' }}); \
                 const at = found.getBoundingClientRect(); \
                 return [at.x + at.width / 2, at.y + at.height / 2]; }})()"
            ))
            .await;
        for kind in ["mousePressed", "mouseReleased"] {
            let mouse = json!({
                "type": kind, "x": center[0], "y": center[1], "button": "left", "clickCount": 1,
            });
            self.call("Input.dispatchMouseEvent", mouse).await;
        }
    }

    /// Replaces the text of the input field that a selector finds, as a user does.
    pub(crate) async fn type_in(&mut self, selector: &str, text: &str) {
        self.click(selector).await;
        self.value("document.activeElement.select()").await;
        self.call("Input.insertText", json!({ "text": text })).await;
    }

    /// Presses the key Enter in the element that has the focus.
    pub(crate) async fn press_enter(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let key =
                json!({ "type": kind, "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r" });
            self.call("Input.dispatchKeyEvent", key).await;
        }
    }

    /// Makes the browser prefer dark pages.
    pub(crate) async fn prefer_dark(&mut self) {
        let features = json!([{ "name": "prefers-color-scheme", "value": "dark" }]);
        self.call("Emulation.setEmulatedMedia", json!({ "features": features })).await;
    }

    /// The whole page as a PNG.
    pub(crate) async fn screenshot(&mut self) -> Vec<u8> {
        let parameters = json!({ "format": "png", "captureBeyondViewport": true });
        let screenshot = self.call("Page.captureScreenshot", parameters).await;
        STANDARD.decode(screenshot["data"].as_str().expect("an image")).expect("base64")
    }

    async fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            message["sessionId"] = session.clone().into();
        }
        let mut bytes = message.to_string().into_bytes();
        bytes.push(0);
        self.input.write_all(&bytes).await.expect("the browser runs");
        let answered = tokio::time::timeout(LIMIT, self.answer(method));
        answered.await.unwrap_or_else(|_| panic!("the browser did not answer {method}"))
    }

    /// The answer to the last call. Errors that the browser reports before it are kept in `errors`.
    async fn answer(&mut self, method: &str) -> Value {
        loop {
            let mut bytes = Vec::new();
            self.output.read_until(0, &mut bytes).await.expect("a pipe");
            assert_eq!(bytes.pop(), Some(0), "the browser ended before it answered {method}");
            let mut message: Value = serde_json::from_slice(&bytes).expect("JSON");
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
            self.loads += u32::from(message["method"] == "Page.loadEventFired");
            let is_error = message["method"] == "Runtime.exceptionThrown"
                || (message["method"] == "Log.entryAdded"
                    && message["params"]["entry"]["level"] == "error");
            if is_error {
                self.errors.push(message["params"].to_string());
            }
        }
    }
}
