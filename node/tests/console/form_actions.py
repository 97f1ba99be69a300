"""What an operator does with any form of the console."""

from broker import until

# The label and the value of each visible control. A group of buttons has the label of the pressed one.
SHOWN = """(form) => Object.fromEntries([...form.querySelectorAll('input, select, textarea, .choice')]
    .filter((one) => one.checkVisibility())
    .map((one) => [one.getAttribute('aria-label') ?? one.labels[0].textContent.trim(),
                   one.matches('.choice') ? one.querySelector('[aria-pressed=true]').textContent
                   : one.type === 'checkbox' ? one.checked : one.value]))"""


def form_of(tab, button):
    return tab.main.locator("form").filter(has=tab.button(button))


def shown(form):
    return form.evaluate(SHOWN)


def submit(tab, button="Save", is_done=None):
    """Sends a form, and says yes to its question if it has one. By default it is done when the form has closed."""
    question = tab.page.get_by_role("dialog").get_by_role("button", name="Apply anyway")
    failure = tab.main.locator("form [role=alert]")
    is_done = is_done or (lambda: not tab.button(button).count())
    tab.click(button)
    until(lambda: question.count() or failure.count() or is_done())
    if question.count():
        question.click()
        until(lambda: failure.count() or is_done())
    assert not failure.count(), failure.inner_text()
