/** Helpers for the DOM. The text of users goes only into text nodes, so that users can't inject HTML. */

export const find = (selector) => document.querySelector(selector);
export const fill = (selector, ...children) => find(selector).replaceChildren(...children);

export function create(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** Calls `action` with the fields of a form and its pressed button. Empties the form if the action succeeds. */
export function onSubmit(selector, action) {
  const form = find(selector);
  form.onsubmit = async (event) => {
    event.preventDefault();
    await action(Object.fromEntries(new FormData(form)), event.submitter);
    form.reset();
  };
}
