# The Makefile's stage function includes this file in a shell, which then prints how long it has run when it exits.
stage_began=$(date +%s)
trap 'echo "stage $stage_name: $(($(date +%s) - stage_began)) s"' EXIT
