# The same content as the image of 'make packages', for builders that have only Docker.
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
RUN CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -ldflags='-s -w' -o /image/usr/local/bin/concord ./cmd/concord \
 && ln -s concord /image/usr/local/bin/etcd \
 && install -D -m 644 /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ca-certificates.crt \
 && echo 'concord:x:65532:65532::/var/lib/concord:/sbin/nologin' > /image/etc/passwd \
 && echo 'concord:x:65532:' > /image/etc/group \
 && install -d -m 700 /volume/concord

FROM scratch
COPY --from=build /image /
COPY --from=build --chown=65532:65532 /volume /var/lib
ENV PATH=/usr/local/bin
USER 65532:65532
WORKDIR /var/lib/concord
VOLUME /var/lib/concord
EXPOSE 2379 2380 7946 7946/udp
ENTRYPOINT ["concord"]
CMD ["--help"]
