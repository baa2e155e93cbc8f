#!/bin/sh
# Builds an environment, with the rights of the task: build.sh ROOT KIND FILE [TRAIT…]
#
# ROOT has `work`, a copy of the workdir, `downloads` from earlier builds, and `tools` from the worker.
# `tools/pins` has the versions that the job already uses. The results are in `out`: `env`, its versions in
# `pins`, warnings for each task in `notes`, and `variables`. Exit code 75 means that another worker may succeed.
set -euf
exec 1>&2
root=$1 kind=$2 file=./$3
cd "$root/work"
# Only the paths in requirements are relative to the directory in which the task starts. In a member of a
# workspace, uv installs that member.
if [ -s "$root/tools/folder" ]; then
    file=$PWD/$3
    cd "./$(cat "$root/tools/folder")"
elif [ "$kind" != requirements ]; then
    cd "${file%/*}"
    file=./${file##*/}
fi
shift 3
traits=" $* " env=$root/out/env tools=$root/tools tmp=$root/scratch downloads=$root/downloads
python=$env/bin/python
# The worker has added the directory of `muster.task` last.
client=${PYTHONPATH-}
client=${client##*:}
export TMPDIR="$tmp" MAMBA_ROOT_PREFIX="$tmp/mamba" UV_PROJECT_ENVIRONMENT="$env" PIP_SRC="$env/src"
export UV_CACHE_DIR="$downloads/uv" UV_PYTHON_CACHE_DIR="$downloads/python" PIP_CACHE_DIR="$downloads/pip"
export PIP_LOG="$tmp/pip.log"
export CONDA_PKGS_DIRS="$downloads/conda" POETRY_CACHE_DIR="$downloads/poetry" UV_LINK_MODE=hardlink
# `finish.py` compiles only the files that no earlier build had.
export UV_COMPILE_BYTECODE=0 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_INPUT=1 GIT_TERMINAL_PROMPT=0 NO_COLOR=1
unset VIRTUAL_ENV CONDA_PREFIX PYTHONPATH UV_NO_EDITABLE
is_warm=$([ ! -d "$UV_CACHE_DIR" ] || echo yes)

has() { case $traits in *" $1 "*) ;; *) return 1 ;; esac; }
step() { echo "[muster] $*"; }
lacks() { step "stopping" && echo "error: $*" && exit 75; }
note() { echo "warning: $*" && echo "$*" >>"$root/out/notes"; }
pinned() { sed -n "s/^$1 //p" "$tools/pins"; }
# The program of the worker may not run in an image with another C library.
tool() {
    for program in "$tools/$1" "$1"; do
        "$program" --version >/dev/null 2>&1 && echo "$program" && return
    done
    true
}
# Runs a command, and keeps its output in `$tmp/log` too.
logged() {
    rm -f "$tmp/failed"
    { "$@" 2>&1 || : >"$tmp/failed"; } | tee "$tmp/log"
    [ ! -e "$tmp/failed" ]
}
has_no_solution() { grep -q 'No solution found' "$tmp/log"; }

# Only its own log shows whether pip has found no version because an index has failed.
after_pip() {
    ! grep -s 'Could not fetch URL' "$PIP_LOG" | grep -v ': 40[134] ' | tail -n 1 | grep . || exit 75
    exit 1
}

# uv does not read the settings of pip, and its variables would replace an index that the file names.
adapt_settings() {
    if [ -z "${UV_DEFAULT_INDEX-}${UV_INDEX_URL-}" ] && [ -n "${PIP_INDEX_URL-}" ]; then
        export UV_DEFAULT_INDEX="$PIP_INDEX_URL"
    fi
    ! has index || unset UV_DEFAULT_INDEX UV_INDEX_URL
    [ -z "${PIP_EXTRA_INDEX_URL-}" ] || export UV_EXTRA_INDEX_URL="${UV_EXTRA_INDEX_URL:-$PIP_EXTRA_INDEX_URL}"
    [ -z "${PIP_TRUSTED_HOST-}" ] || export UV_INSECURE_HOST="${UV_INSECURE_HOST:-$PIP_TRUSTED_HOST}"
    for link in ${PIP_FIND_LINKS-}; do
        case $link in http*://*) ;; *) [ -r "${link#file://}" ] || continue ;; esac
        export UV_FIND_LINKS="${UV_FIND_LINKS:+$UV_FIND_LINKS,}$link"
    done
    case ${PIP_NO_INDEX:-0} in 0 | false | False | no | off) no_index= ;; *) no_index=--no-index ;; esac
}

# uv_venv DIRECTORY [VERSION]. A Python that uv downloads is beside the environment, and becomes a part of it.
uv_venv() {
    "$uv" venv --quiet --no-python-downloads ${2:+--python "$2"} "$1" 2>/dev/null ||
        UV_PYTHON_INSTALL_DIR=${1%/*}/python "$uv" venv ${2:+--python "$2"} "$1" || exit 75
}

# The downloads can have a list of versions from before the one that the file requires.
uv_install() {
    logged "$uv" pip install ${no_index:+"$no_index"} "$@" && return
    [ -n "$is_warm" ] && has_no_solution || return 1
    step "asking the indexes for new versions"
    logged "$uv" pip install --refresh ${no_index:+"$no_index"} "$@"
}

# Resolves without building anything: the other rule can select a false package, whose code must not run.
resolved() {
    UV_HTTP_RETRIES=0 "$uv" pip compile --quiet --no-build --no-header --no-annotate --python "$python" "$@" \
        "$file" >"$tmp/resolved" 2>/dev/null && grep '^[[:alnum:]._-]*==' "$tmp/resolved" | LC_ALL=C sort
}

# uv takes a package from the first index that has it, and pip the best version of all indexes.
compare_indexes() {
    [ -z "${UV_INDEX_STRATEGY-}$no_index" ] || return 0
    has indexes || [ -n "${UV_EXTRA_INDEX_URL-}${UV_INDEX-}" ] || return 0
    step "comparing the indexes"
    rule="uv takes each package from the first index that has it"
    hint="if you trust all indexes, set UV_INDEX_STRATEGY=unsafe-best-match in the task's \`env\`"
    if ! { resolved >"$tmp/first" && resolved --index-strategy unsafe-best-match >"$tmp/best"; }; then
        note "$rule, so pip may install other versions; $hint"
        return
    fi
    own=$(LC_ALL=C comm -23 "$tmp/first" "$tmp/best" | head -n 8 | tr '\n' ' ')
    others=$(LC_ALL=C comm -13 "$tmp/first" "$tmp/best" | head -n 8 | tr '\n' ' ')
    [ -z "$own$others" ] || note "$rule: the task has ${own}where pip installs ${others% }; $hint"
}

with_uv() {
    version=$(pinned python)
    uv_venv "$env" "${version:-$(cat "$tools/requires-python")}"
    # shellcheck disable=SC2046 # Each line is one word.
    set -- --python "$python" $(cat "$tools/options")
    if [ "$kind" = lock ]; then
        "$uv" sync --frozen ${no_index:+"$no_index"} "$@"
        return
    fi
    if has locked; then
        VIRTUAL_ENV=$env "$uv" sync --frozen --active --script "$file" ${no_index:+"$no_index"} "$@"
        return
    fi
    # As the user's settings, the indexes of a script precede those of the worker. `uv sync` would take no pins.
    if grep -qs . "$tools/script.toml"; then
        mkdir -p "$tmp/config/uv"
        cp "$tools/script.toml" "$tmp/config/uv/uv.toml"
        export XDG_CONFIG_HOME="$tmp/config"
    fi
    ! has clones || "$python" -I "$tools/clone.py" "$root" "$file" >>"$tmp/pins"
    has package && set -- "$@" --editable .
    [ -s "$tmp/versions" ] && set -- "$@" --constraints "file://$url/versions"
    [ -s "$tmp/commits" ] && set -- "$@" --overrides "file://$url/commits"
    uv_install --requirements "$file" "$@"
    [ "$kind" != requirements ] || compare_indexes
}

with_pip() {
    has uv && lacks "${file#./} needs uv, which this worker lacks; install uv there, or name a requirements.txt"
    version=$(pinned python)
    "python${version:-3}" -m venv "$env" ||
        lacks "this worker has neither uv nor a python${version:-3} with venv; install uv there"
    case $kind in project | script) file=$tools/dependencies ;; esac
    set --
    has package && set -- --editable .
    "$python" -m pip install --progress-bar off --constraint "$tmp/versions" --requirement "$file" "$@" || after_pip
}

# Fails if the worker has no uv, or its index no Poetry.
install_poetry() {
    [ -n "$uv" ] || return 1
    step "installing Poetry"
    (cd "$tmp" && uv_venv "$tmp/poetry" '>=3.9') || exit 75
    (cd "$tmp" && uv_install --quiet --python "$tmp/poetry" 'poetry>=2,<3' poetry-plugin-export) ||
        { has_no_solution || exit 75 && return 1; }
}

with_poetry() {
    version=$(pinned python)
    [ -n "$version" ] || [ -e .python-version ] || version=$("$tmp/poetry/bin/python" -I "$tools/from_poetry.py")
    uv_venv "$env" "$version"
    [ -e poetry.lock ] || note "the workdir has no poetry.lock, so the task has the newest versions that fit"
    # shellcheck disable=SC2046 # Each line is one word.
    VIRTUAL_ENV=$env "$tmp/poetry/bin/python" -I "$tools/from_poetry.py" "$root" "$uv" $(cat "$tools/options")
}

# The variables that `conda activate` would get from the packages.
activation() (
    [ -d "$env/etc/conda/activate.d" ] || return 0
    export CONDA_PREFIX="$env" PATH="$env/bin:$PATH"
    # shellcheck disable=SC2016 # The inner shell expands these.
    "$(command -v bash || echo sh)" -c 'env | LC_ALL=C sort >"$TMPDIR/before"
        for script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do [ ! -f "$script" ] || . "$script" >&2; done
        env | LC_ALL=C sort | LC_ALL=C comm -13 "$TMPDIR/before" -' >"$root/out/variables" ||
        note "an activation script of the conda environment has failed, so the task lacks its variables"
)

with_micromamba() {
    mamba=$(tool micromamba)
    [ -n "$mamba" ] || lacks "${file#./} needs micromamba, which this worker lacks; install it there"
    # The copy is in UTF-8. Paths in it are relative to its directory.
    file=./.muster-environment.yml
    cp "$tools/dependencies" "$file"
    # shellcheck disable=SC2046 # Each line is one word.
    HOME=$tmp PIP_CONSTRAINT="file://$url/versions" "$mamba" create --yes --prefix "$env" --file "$file" $(pinned conda) ||
        after_pip
    rm "$file"
    find "$env/conda-meta" -name '*.json' | sed 's|.*/\(.*\)-\(.*\)-\(.*\)\.json|conda \1=\2=\3|' >"$tmp/pins"
    activation
}

# Both tools split the path of constraints at spaces.
url=$(echo "$tmp" | sed 's/%/%25/g; s/ /%20/g')
pinned pip >"$tmp/versions"
pinned vcs >"$tmp/commits"
: >"$tmp/pins"
uv=$(tool uv)
adapt_settings
if [ "$kind" = conda ]; then
    with_micromamba
elif has poetry && install_poetry; then
    with_poetry
else
    if has poetry; then
        lack="this worker lacks uv, or its index lacks the packages poetry and poetry-plugin-export"
        ! has only-poetry || lacks "the project needs Poetry, but $lack; name a file from \`poetry export\`"
        note "the build has not read poetry.lock and the groups of Poetry, because $lack"
        step "installing without Poetry"
        : >"$tools/options"
    fi
    if [ -n "$uv" ]; then with_uv; else with_pip; fi
fi
[ ! -x "$python" ] || "$python" -I "$tools/finish.py" "$root" "$client" "$uv" "$@" >>"$tmp/pins"
LC_ALL=C sort -u "$tmp/pins" >"$root/out/pins"
