// @ts-check
// Sends the secret of a sign-in link. It is in the fragment, which neither proxies nor logs see.

function useLink() {
  const form = /** @type {HTMLFormElement} */ (document.getElementById("sign-in"));
  const secret = location.hash.slice(1);
  if (!/^[\w-]+\.[0-9a-f]{64}$/.test(secret)) return;
  history.replaceState(null, "", location.pathname + location.search);
  form.token.value = secret;
  form.submit();
}

addEventListener("hashchange", useLink);
useLink();

export {};
