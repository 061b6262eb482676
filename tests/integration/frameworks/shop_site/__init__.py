"""A project for Django, as the tests start its commands in processes of their own."""
