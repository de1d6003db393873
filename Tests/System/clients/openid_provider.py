"""Runs Django OAuth Toolkit as an OpenID provider: openid_provider.py PORT CALLBACK...

The current folder has its RSA key in `key.pem`. The users anna and ben have the subjects 1 and 2, and the password `secret`.
"""

import pathlib
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.urls import include, path

LOGIN = {"registration/login.html": "<form method='post'>{% csrf_token %}{{ form }}<button>Log in</button></form>"}
urlpatterns = []


def serve(port, *callbacks):
    # Models can be imported only after the setup.
    from django.contrib.auth.models import User
    from django.contrib.auth.views import LoginView
    from oauth2_provider.models import Application

    urlpatterns.extend([path("accounts/login/", LoginView.as_view()), path("o/", include("oauth2_provider.urls"))])
    call_command("migrate", run_syncdb=True, verbosity=0)
    for name in ("anna", "ben"):
        User.objects.create_user(name, password="secret")
    for name, kind in [("console", "confidential"), ("varve", "public"), ("other", "public")]:
        Application.objects.create(
            client_id=name,
            client_secret="hush: +%",
            client_type=kind,
            authorization_grant_type="authorization-code",
            redirect_uris=" ".join(callbacks),
            algorithm="RS256",
            skip_authorization=True,
        )
    call_command("runserver", port, "--noreload", "--skip-checks")


settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "oauth2_provider"],
    MIGRATION_MODULES=dict.fromkeys(["auth", "contenttypes", "sessions", "oauth2_provider"]),
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "provider.sqlite"}},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {"loaders": [("django.template.loaders.locmem.Loader", LOGIN)]},
        }
    ],
    OAUTH2_PROVIDER={
        "OIDC_ENABLED": True,
        "OIDC_RSA_PRIVATE_KEY": pathlib.Path("key.pem").read_text(),
        "PKCE_REQUIRED": True,
        "SCOPES": {"openid": "OpenID"},
    },
)
django.setup()
serve(*sys.argv[1:])
