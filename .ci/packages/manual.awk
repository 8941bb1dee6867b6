# Converts the output of `dht help --all COMMAND` to a man page. The caller sets name and version.

function plain(text) { # escapes text for troff
	gsub(/\\/, "\\e", text)
	gsub(/-/, "\\-", text)
	return text ~ /^[.']/ ? "\\&" text : text
}

NR == 1 {
	short = $0
	sub(/\. .*|[.,]$/, "", short)
	printf ".TH %s 1 \"\" \"dht %s\"\n.SH NAME\n%s \\- %s\n.SH DESCRIPTION\n", toupper(name), version, name, plain(short)
}

/^[A-Z][A-Za-z ]*:$/ {
	if (shown) print ".fi"
	shown = /^(Usage|Examples):$/
	listed = !shown
	print ".SH " toupper(substr($0, 1, length($0) - 1))
	if (shown) print ".nf"
	next
}

/^Use "dht / { next }

listed && match($0, /[^ ]   */) { # a flag or a command, and what it does
	printf ".TP\n.B %s\n%s\n", plain(substr($0, 1, RSTART)), plain(substr($0, RSTART + RLENGTH))
	next
}

!shown && !listed && /^  / { # a table in the description
	if (!table) print ".nf"
	table = 1
}

table && /^$/ { print ".fi"; table = 0 }

/^$/ { print shown || listed ? "" : ".PP"; next }

{ print plain($0) }
