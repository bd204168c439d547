"""Makes MkDocs show the manual as GitHub does.

MkDocs' own parser differs from GitHub's in nested lists, fences, tables and anchors, and says nothing when it misreads a page.
So a parser of CommonMark reads the pages. MkDocs still builds the navigation and the search index, and checks the links.

A link that leaves docs/ leads below SOURCE_URL, such as https://github.com/OWNER/REPOSITORY/blob/TAG.
Without that variable, it leads to a copy of the file in the site's folder `source`.
"""

import html
import logging
import os
import posixpath
import re
from collections import Counter
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit
from xml.etree.ElementTree import Element, SubElement

from markdown import Extension
from markdown_it import MarkdownIt
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, get_lexer_by_name
from pygments.util import ClassNotFound

ROOT = Path(__file__).resolve().parents[2]
SOURCE_URL = os.environ.get("SOURCE_URL", "").rstrip("/")
# Marks the links that leave docs/ while MkDocs checks the others.
SOURCE_SCHEME = "source:"
# The theme can load scripts from other hosts. With this policy, the browser refuses them.
CONTENT_POLICY = "default-src 'self' 'unsafe-inline' data:"
# The pages below this tab of the navigation are left out of the search, where they would crowd out the manual.
CONTRIBUTORS_TAB = "For contributors"
# The theme leaves stop words out of its index, but not out of a query, where it takes each word as a prefix: "a" finds "admin".
# This runs before the theme's listener, and drops them. It keeps the last word, which the reader may still be typing.
DROP_STOP_WORDS = """\
"use strict";
addEventListener("message", ({ data: message }) => {
  if (typeof message.data !== "string") return;
  const words = message.data.trim().split(/\\s+/);
  message.data = words.filter((word, index) => index === words.length - 1 || lunr.stopWordFilter(word.toLowerCase())).join(" ");
});
"""
PARSER = MarkdownIt("commonmark").enable(["table", "strikethrough"])

# With `strict`, each warning of this logger fails the build.
log = logging.getLogger("mkdocs.hooks.book")
# The paths outside docs/ that pages link to.
linked_sources: set[str] = set()


class CommonMark:
    """A step of Python-Markdown that fills the page's tree, after the steps that parse and before those that read it."""

    def __init__(self, converter: Any, path: str, text: str) -> None:
        self.stash = converter.htmlStash
        self.path = path
        self.text = text

    def run(self, root: Element) -> None:
        root.clear()
        self.add_tokens(root, PARSER.parse(self.text))
        name_headings(root)
        for link in root.iter("a"):
            link.set("href", link_target(self.path, link.get("href", "")))
        for image in root.iter("img"):
            source = image.get("src", "")
            if urlsplit(source).netloc or leaves_docs(self.path, source):
                log.warning("%s: the image %s must be a file below docs/", self.path, source)

    def add_tokens(self, root: Element, tokens: list[Any]) -> None:
        parents = [root]
        for token in tokens:
            # The paragraphs in the items of a tight list are hidden.
            if token.hidden:
                continue
            if token.nesting == 1:
                attributes = {name: str(value) for name, value in token.attrs.items()}
                parents.append(SubElement(parents[-1], token.tag, attributes))
            elif token.nesting == -1:
                parents.pop()
            else:
                self.add_leaf(parents[-1], token)

    def add_leaf(self, parent: Element, token: Any) -> None:
        match token.type:
            case "inline":
                self.add_tokens(parent, token.children)
            case "text":
                add_text(parent, token.content)
            case "softbreak":
                add_text(parent, "\n")
            case "code_inline":
                add_text(SubElement(parent, "code"), token.content)
            case "image":
                SubElement(parent, "img", {**token.attrs, "alt": token.content})
            case "fence" | "code_block":
                # Python-Markdown replaces the whole paragraph with what is stashed.
                SubElement(parent, "p").text = self.stash.store(highlighted(token.content, token.info))
            case "html_block" if token.content.startswith("<!--"):
                # Generated pages begin with a comment, and MkDocs takes a page's title only from its first element.
                pass
            case "html_block":
                SubElement(parent, "p").text = self.stash.store(token.content)
            case "html_inline":
                add_text(parent, self.stash.store(token.content))
            case _:
                SubElement(parent, token.tag)


class CurrentPage(Extension):  # type: ignore[misc]
    """Hands the page that MkDocs converts next to `CommonMark`."""

    path = ""
    text = ""

    def extendMarkdown(self, converter: Any) -> None:
        # Python-Markdown parses inline text at priority 20, and collects the headings at 5.
        converter.treeprocessors.register(CommonMark(converter, self.path, self.text), "commonmark", 15)


extension = CurrentPage()


def add_text(parent: Element, text: str) -> None:
    # Python-Markdown writes anything that looks like an entity as it is.
    escaped = text.replace("&", "&amp;")
    if len(parent) == 0:
        parent.text = (parent.text or "") + escaped
    else:
        parent[-1].tail = (parent[-1].tail or "") + escaped


def highlighted(code: str, info: str) -> str:
    """Returns a block of code as HTML. `info` is what follows the fence, such as `rust,no_run`."""
    try:
        lexer = get_lexer_by_name(re.split(r"[,\s]", info)[0])
    except ClassNotFound:
        lexer = TextLexer()
    return str(highlight(code, lexer, HtmlFormatter(wrapcode=True)))


def name_headings(root: Element) -> None:
    """Gives each heading the anchor that it has on GitHub."""
    seen: Counter[str] = Counter()
    for heading in root.iter():
        if re.fullmatch("h[1-6]", heading.tag):
            title = html.unescape("".join(heading.itertext()))
            anchor = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
            heading.set("id", f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
            seen[anchor] += 1


def repository_path(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), unquote(urlsplit(link).path)))


def leaves_docs(page: str, link: str) -> bool:
    return not Path(repository_path(page, link)).is_relative_to("docs")


def link_target(page: str, link: str) -> str:
    """Returns what MkDocs gets in place of a link on `page`."""
    parts = urlsplit(link)
    if parts.scheme or parts.netloc or not parts.path:
        return link
    path = repository_path(page, link)
    fragment = f"#{parts.fragment}" if parts.fragment else ""
    if not leaves_docs(page, link) and not Path(path).is_relative_to("docs/book"):
        # GitHub shows the README of a folder.
        target = f"{path}/README.md" if (ROOT / path).is_dir() else path
        return posixpath.relpath(target, posixpath.dirname(f"docs/{page}")) + fragment
    if path.startswith(("..", "/")) or not (ROOT / path).exists():
        log.warning("%s: the link to %s leads nowhere", page, link)
        return link
    if SOURCE_URL:
        return f"{SOURCE_URL}/{path}{fragment}"
    linked_sources.add(path)
    return f"{SOURCE_SCHEME}{path}.html"


def source_page(path: str) -> str:
    """Returns a page with the text of a file, or with the names in a folder."""
    source = ROOT / path
    if source.is_dir():
        text = "\n".join(sorted(entry.name for entry in source.iterdir()))
    else:
        text = source.read_text(encoding="utf-8", errors="replace")
    title = html.escape(path)
    return (
        f'<!doctype html><meta charset="utf-8"><title>{title}</title><h1>{title}</h1>'
        f'<pre style="white-space: pre-wrap">{html.escape(text)}</pre>\n'
    )


def on_config(config: Any) -> None:
    config.markdown_extensions.append(extension)


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    extension.path = page.file.src_uri
    extension.text = markdown
    if any(section.title == CONTRIBUTORS_TAB for section in page.ancestors):
        page.meta["search"] = {"exclude": True}
    # Python-Markdown runs no step on an empty page, and `CommonMark` discards this text.
    return "unused"


def on_page_content(content: str, page: Any, **_: Any) -> str:
    to_site_root = "../" * page.url.count("/")
    return content.replace(f'<a href="{SOURCE_SCHEME}', f'<a href="{to_site_root}source/')


def on_post_page(output: str, **_: Any) -> str:
    return output.replace("<head>", f'<head><meta http-equiv="Content-Security-Policy" content="{CONTENT_POLICY}">', 1)


def on_post_build(config: Any) -> None:
    [worker] = Path(config.site_dir, "assets/javascripts/workers").glob("search.*.js")
    worker.write_text(DROP_STOP_WORDS + worker.read_text(encoding="utf-8"), encoding="utf-8")
    for path in linked_sources:
        copy = Path(config.site_dir, "source", f"{path}.html")
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(source_page(path), encoding="utf-8")
