"""What a person can read on a page of the console."""

FIGURES = """() => {
    const found = {};
    const text = (element) => element?.innerText.trim() ?? '';
    for (const cell of document.querySelectorAll('main td[data-label]')) {
        const row = text(cell.parentElement.querySelector('.head'));
        found[[cell.closest('table').ariaLabel, row, cell.dataset.label].join(' | ')] = text(cell);
    }
    for (const name of document.querySelectorAll('main dt')) {
        found[[text(name.closest('section')?.querySelector('h2')), text(name)].join(' | ')] = text(name.nextElementSibling);
    }
    for (const track of document.querySelectorAll('main .track:not(.axis)')) {
        found[`chart | ${text(track.querySelector('small, .soft'))}`] = text(track.querySelector('p, .right'));
    }
    return found;
}"""
# The previews of payloads and the captions of a time axis are cut on purpose. Each leads to its whole text.
LOST_TEXT = """() => [...document.querySelectorAll('main *')].filter((element) => {
    const isExempt = element.closest('td.cut, small.cut, .plot, .axis, .slider, .unseen, thead, tfoot');
    if (isExempt || !element.textContent.trim()) return false;
    const { display, overflowX } = getComputedStyle(element);
    if (display === 'none') return element.matches('td');
    const isNarrow = element.scrollWidth > element.clientWidth + 1;
    return isNarrow && display !== 'inline' && (overflowX === 'hidden' || element.matches('td'));
}).map((element) => element.textContent.trim())"""


def figures(tab):
    """The texts of cells, facts and charts, by their places."""
    return tab.page.evaluate(FIGURES)


def lost_text(tab):
    """The texts that are cut or hidden at the width of the window."""
    return tab.page.evaluate(LOST_TEXT)


def set_hidden(tab, is_hidden):
    """Puts a page into the background, where it loads nothing, or brings it back."""
    tab.page.evaluate("""(value) => {
        Object.defineProperty(document, 'hidden', { value, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'));
    }""", is_hidden)


def hurry(tab, factor):
    """Lets the console load its data again so many times as often. Call it before the first page opens."""
    tab.context.add_init_script(f"""{{
        const slow = setInterval;
        window.setInterval = (action, ms) => slow(action, ms >= 5000 ? ms / {factor} : ms);
    }}""")
    return tab
