package transport

import (
	"context"

	"dht/events"
)

type authorKey struct{}

// WithAuthor returns a context whose writes name author. Nodes believe its login only from another node.
func WithAuthor(ctx context.Context, author events.Author) context.Context {
	return context.WithValue(ctx, authorKey{}, author)
}

// AuthorOf returns the author of [WithAuthor], or "".
func AuthorOf(ctx context.Context) events.Author {
	author, _ := ctx.Value(authorKey{}).(events.Author)
	return author
}
